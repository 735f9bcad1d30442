// The options of UndefinedBehaviorSanitizer, and the parts that all of its reports have.
#include "undefined.h"

// The column of a location that has been reported.
#define REPORTED UINT32_MAX

WEAK const char *__ubsan_default_options(void);

static int halts_on_error;
static int aborts_on_error;
static int prints_stack;
static int exit_code = 1;
// The location of the report that is being printed.
static struct SourceLocation current;

__attribute__((constructor(2))) static void read_options(void)
{
    const struct Option options[] = {{"halt_on_error", &halts_on_error},
                                     {"abort_on_error", &aborts_on_error},
                                     {"print_stacktrace", &prints_stack},
                                     {"exitcode", &exit_code},
                                     {NULL, NULL}};
    const char *const defaults = __ubsan_default_options != NULL ? __ubsan_default_options() : NULL;
    faasm_sanitizer_read_options("UBSAN_OPTIONS", defaults, options);
}

static void print_location(const struct SourceLocation *location)
{
    if (location->file == NULL)
        faasm_sanitizer_print("<unknown>");
    else
        faasm_sanitizer_print("%s:%u:%u", location->file, location->line, location->column);
}

bool faasm_ubsan_begin(struct SourceLocation *location)
{
    const uint32_t column = __atomic_exchange_n(&location->column, REPORTED, __ATOMIC_RELAXED);
    if (column == REPORTED)
        return false;
    faasm_sanitizer_begin_report();
    current = (struct SourceLocation){location->file, location->line, column};
    print_location(&current);
    faasm_sanitizer_print(": runtime error: ");
    return true;
}

void faasm_ubsan_note(const struct SourceLocation *location, const char *text)
{
    if (location->file == NULL)
        return;
    faasm_sanitizer_print("\n");
    print_location(location);
    faasm_sanitizer_print(": note: %s", text);
}

void faasm_ubsan_end(void)
{
    faasm_sanitizer_print("\n");
    if (prints_stack) {
        struct Stack stack;
        faasm_sanitizer_capture(&stack, MAX_FRAMES);
        faasm_sanitizer_print_stack(stack.frames, stack.depth);
    }
    faasm_sanitizer_print("SUMMARY: UndefinedBehaviorSanitizer: undefined-behavior ");
    print_location(&current);
    faasm_sanitizer_print("\n");
    if (halts_on_error)
        faasm_sanitizer_die(exit_code, aborts_on_error);
    faasm_sanitizer_end_report();
}

void faasm_ubsan_die(void)
{
    // This waits for another thread that is still printing the report.
    faasm_sanitizer_begin_report();
    faasm_sanitizer_die(exit_code, aborts_on_error);
}
