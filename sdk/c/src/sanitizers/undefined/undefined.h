// The runtime of UndefinedBehaviorSanitizer. Clang calls a handler with a static description of the failed check.
#ifndef FAASM_SRC_SANITIZERS_UNDEFINED_H
#define FAASM_SRC_SANITIZERS_UNDEFINED_H

#include "../common.h"

struct SourceLocation {
    const char *file;
    uint32_t line;
    uint32_t column;
};

enum { TYPE_INTEGER, TYPE_FLOAT, TYPE_BIT_INT };

struct TypeDescriptor {
    uint16_t kind;
    // Of an integer: the logarithm of its width, followed by a bit for its signedness. Of a float: its width.
    uint16_t info;
    // This includes the quotes.
    char name[];
};

// A value that fits into a pointer, or else its address.
typedef uintptr_t ValueHandle;

struct ValueText {
    char text[48];
};

bool faasm_ubsan_is_signed(const struct TypeDescriptor *type);
unsigned faasm_ubsan_width(const struct TypeDescriptor *type);
// The value of an integer, with its sign extended.
__int128 faasm_ubsan_integer(const struct TypeDescriptor *type, ValueHandle value);
struct ValueText faasm_ubsan_format(const struct TypeDescriptor *type, ValueHandle value);

// Prints the location, which the message must follow. Returns false instead if that check has already been reported.
bool faasm_ubsan_begin(struct SourceLocation *location);
// Adds a line that points to a related declaration, if its location is known.
void faasm_ubsan_note(const struct SourceLocation *location, const char *text);
// Completes the report, and ends the program if halt_on_error is set.
void faasm_ubsan_end(void);
_Noreturn void faasm_ubsan_die(void);

// Defines the handler of a check, and its variant for -fno-sanitize-recover. The function's body follows.
#define HANDLER(name, parameters, arguments)                                                                           \
    WEAK void __ubsan_handle_##name parameters;                                                                        \
    WEAK void __ubsan_handle_##name##_abort parameters                                                                 \
    {                                                                                                                  \
        __ubsan_handle_##name arguments;                                                                               \
        faasm_ubsan_die();                                                                                             \
    }                                                                                                                  \
    void __ubsan_handle_##name parameters

// Reports a failed check with a message in the format of printf.
#define REPORT(location, ...)                                                                                          \
    do {                                                                                                               \
        if (faasm_ubsan_begin(location)) {                                                                             \
            faasm_sanitizer_print(__VA_ARGS__);                                                                        \
            faasm_ubsan_end();                                                                                         \
        }                                                                                                              \
    } while (0)

#endif
