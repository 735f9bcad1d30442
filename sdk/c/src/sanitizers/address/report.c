// Reports invalid accesses, and has the parts that all reports share.
#include "../../imports.h"
#include "address.h"

// With halt_on_error=0, the program ends after this many different errors.
#define MAX_ERRORS 25
// Two errors are the same if this many of their innermost frames are, which include the runtime's.
#define COMPARED_FRAMES 12

// The hashes of the stacks that have been reported.
static uint64_t reported[MAX_ERRORS];
static size_t count;

// Returns whether an error with this stack has been reported before, and remembers it.
static bool is_repeated(const struct Stack *stack)
{
    uint64_t hash = 0;
    for (uint32_t index = 0; index < stack->depth && index < COMPARED_FRAMES; index++)
        hash = (hash ^ stack->frames[index]) * 0x100000001b3;
    for (size_t index = 0; index < count; index++) {
        if (reported[index] == hash)
            return true;
    }
    reported[count++] = hash;
    return false;
}

NEVER_INLINE bool faasm_asan_begin(struct Report *report, const char *kind)
{
    report->kind = kind;
    faasm_sanitizer_capture(&report->stack, MAX_FRAMES);
    faasm_sanitizer_begin_report();
    if (is_repeated(&report->stack)) {
        faasm_sanitizer_end_report();
        return false;
    }
    faasm_sanitizer_print("=================================================================\n"
                          "==%d==ERROR: AddressSanitizer: ",
                          host_process_id());
    return true;
}

void faasm_asan_print_stack(const struct Report *report)
{
    faasm_sanitizer_print_stack(report->stack.frames, report->stack.depth);
}

void faasm_asan_end(const struct Report *report, bool can_continue)
{
    faasm_sanitizer_print("SUMMARY: AddressSanitizer: %s ", report->kind);
    faasm_sanitizer_print_origin(&report->stack);
    faasm_sanitizer_print("\n");
    if (!can_continue || faasm_asan_options.halt_on_error || count == MAX_ERRORS) {
        faasm_sanitizer_print("==%d==ABORTING\n", host_process_id());
        faasm_sanitizer_die(faasm_asan_options.exitcode, faasm_asan_options.abort_on_error);
    }
    faasm_sanitizer_end_report();
}

void faasm_asan_print_position(uintptr_t address, uintptr_t start, size_t size)
{
    faasm_sanitizer_print("0x%08lx is located ", address);
    if (address < start)
        faasm_sanitizer_print("%lu bytes before", start - address);
    else if (address - start >= size)
        faasm_sanitizer_print("%lu bytes after", address - start - size);
    else
        faasm_sanitizer_print("%lu bytes inside of", address - start);
}

// The stack comes before the heap, because the stacks of threads are blocks of the heap.
bool faasm_asan_describe(uintptr_t address)
{
    if (address > faasm_asan_last_address)
        return false;
    return faasm_asan_describe_global(address) || faasm_asan_describe_stack(address) ||
           faasm_asan_describe_heap(address);
}

static const char *kind_of_access(uintptr_t address)
{
    const uint8_t *const shadow = shadow_of(address);
    // The redzone that follows a partial granule tells what kind of memory it is.
    switch (*shadow < GRANULE ? shadow[1] : *shadow) {
    case HEAP_REDZONE:
        return "heap-buffer-overflow";
    case HEAP_FREED:
        return "heap-use-after-free";
    case STACK_LEFT_REDZONE:
        return "stack-buffer-underflow";
    case STACK_MIDDLE_REDZONE:
    case STACK_RIGHT_REDZONE:
        return "stack-buffer-overflow";
    case ALLOCA_LEFT_REDZONE:
    case ALLOCA_RIGHT_REDZONE:
        return "dynamic-stack-buffer-overflow";
    case AFTER_RETURN:
        return "stack-use-after-return";
    case OUT_OF_SCOPE:
        return "stack-use-after-scope";
    case GLOBAL_REDZONE:
        return "global-buffer-overflow";
    case POISONED_BY_USER:
        return "use-after-poison";
    default:
        return "unknown-crash";
    }
}

NEVER_INLINE void faasm_asan_report_access(uintptr_t start, size_t size, bool is_write, bool can_continue)
{
    const uintptr_t poisoned = faasm_asan_find_poisoned(start, size);
    const uintptr_t address = poisoned != 0 ? poisoned : start;
    const bool has_shadow = address <= faasm_asan_last_address;
    struct Report report;
    if (!faasm_asan_begin(&report, has_shadow ? kind_of_access(address) : "unknown-crash"))
        return;
    faasm_sanitizer_print("%s on address 0x%08lx\n%s of size %zu at 0x%08lx thread T%u\n", report.kind, address,
                          is_write ? "WRITE" : "READ", size, start, thread_number());
    faasm_asan_print_stack(&report);
    if (!has_shadow) {
        faasm_sanitizer_print("The shadow memory covers only the first %lu MiB. If the address is valid, raise the "
                              "function's --memory, or address_space_mb if ASAN_OPTIONS sets it.\n",
                              (faasm_asan_last_address >> 20) + 1);
    } else if (!faasm_asan_describe(address)) {
        faasm_sanitizer_print("Address 0x%08lx is not in or near a known variable or block.\n", address);
    }
    faasm_asan_end(&report, can_continue);
}
