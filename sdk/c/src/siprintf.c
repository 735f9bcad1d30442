// Faasm's replacement for a function of Emscripten's libc. A program may define its own.
#include <faasm/emscripten.h>

#include <stdarg.h>
#include <stdio.h>

__attribute__((weak)) int siprintf(char *buffer, const char *format, ...)
{
    va_list arguments;
    va_start(arguments, format);
    const int length = vsprintf(buffer, format, arguments);
    va_end(arguments);
    return length;
}
