// The libc's snprintf, sprintf and asprintf call this function.
#include <stdio.h>

#include "output.h"

int vsnprintf(char *__restrict text, size_t size, const char *__restrict format, va_list arguments)
{
    char unused;
    struct Output output = {.buffer = size > 0 ? text : &unused, .capacity = size > 0 ? size - 1 : 0};
    const int length = __faasm_format(&output, format, arguments);
    output.buffer[output.used] = '\0';
    return length;
}
