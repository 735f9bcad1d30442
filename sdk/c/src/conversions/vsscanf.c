// The libc's sscanf calls this function.
#include <string.h>

#include "input.h"

// The end of the string is searched in steps, so that reading from the start of a long string takes constant time.
#define STEP 64

static bool refill(struct Input *input)
{
    input->end += strnlen((const char *)input->end, STEP);
    return input->position != input->end;
}

int vsscanf(const char *__restrict text, const char *__restrict format, va_list arguments)
{
    const unsigned char *const start = (const unsigned char *)text;
    struct Input input = {.start = start, .position = start, .end = start, .refill = refill};
    return __faasm_scan(&input, format, arguments);
}

// The libc's object has this name too.
__attribute__((weak, alias("vsscanf"))) int __isoc99_vsscanf(const char *, const char *, va_list);
