// Checks the buffers of input and output functions. As in compiler-rt, what a function writes is checked afterwards,
// because a limit that exceeds the buffer is harmless as long as the data fits.
#include <stdarg.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "address.h"

size_t __real_strlen(const char *text);

INTERCEPTOR(size_t, fwrite, const void *data, size_t size, size_t count, FILE *stream)
{
    CHECK_READ(data, size * count);
    return __real_fwrite(data, size, count, stream);
}

INTERCEPTOR(size_t, fread, void *data, size_t size, size_t count, FILE *stream)
{
    const size_t done = __real_fread(data, size, count, stream);
    CHECK_WRITE(data, size * done);
    return done;
}

INTERCEPTOR(char *, fgets, char *line, int capacity, FILE *stream)
{
    char *const result = __real_fgets(line, capacity, stream);
    if (result != NULL)
        CHECK_WRITE(line, __real_strlen(line) + 1);
    return result;
}

INTERCEPTOR(ssize_t, write, int descriptor, const void *data, size_t size)
{
    CHECK_READ(data, size);
    return __real_write(descriptor, data, size);
}

INTERCEPTOR(ssize_t, pwrite, int descriptor, const void *data, size_t size, off_t offset)
{
    CHECK_READ(data, size);
    return __real_pwrite(descriptor, data, size, offset);
}

INTERCEPTOR(ssize_t, read, int descriptor, void *data, size_t size)
{
    const ssize_t done = __real_read(descriptor, data, size);
    CHECK_WRITE(data, done > 0 ? (size_t)done : 0);
    return done;
}

INTERCEPTOR(ssize_t, pread, int descriptor, void *data, size_t size, off_t offset)
{
    const ssize_t done = __real_pread(descriptor, data, size, offset);
    CHECK_WRITE(data, done > 0 ? (size_t)done : 0);
    return done;
}

// The other functions that print into a string call this one.
INTERCEPTOR(int, vsnprintf, char *text, size_t capacity, const char *format, va_list arguments)
{
    const int length = __real_vsnprintf(text, capacity, format, arguments);
    if (length >= 0)
        CHECK_WRITE(text, (size_t)length < capacity ? (size_t)length + 1 : capacity);
    return length;
}

// The size of what a conversion of scanf stores, except for strings. `modifier` points to its length modifier.
static size_t stored_size(const char *modifier, char conversion)
{
    if (strchr("aAeEfFgG", conversion) != NULL) {
        if (modifier[0] == 'L')
            return sizeof(long double);
        return modifier[0] == 'l' ? sizeof(double) : sizeof(float);
    }
    if (modifier[0] == 'h')
        return modifier[1] == 'h' ? sizeof(char) : sizeof(short);
    const bool is_wide = (modifier[0] == 'l' && modifier[1] == 'l') || strchr("jLq", modifier[0]) != NULL;
    return is_wide ? sizeof(long long) : sizeof(int);
}

// Checks the targets of the conversions that have succeeded. It stops at positional arguments.
NEVER_INLINE void faasm_asan_check_scanned(const char *format, va_list arguments, int assigned)
{
    while (assigned > 0 && (format = strchr(format, '%')) != NULL) {
        const bool is_suppressed = format[1] == '*';
        format += 1 + is_suppressed;
        const char *const modifier = format + strspn(format, "0123456789'");
        const char *const conversion = modifier + strspn(modifier, "hljztLqm");
        if (*conversion == '$' || *conversion == '\0')
            return;
        format = conversion + 1;
        if (*conversion == '[') {
            // A bracket at the start is a member of the set.
            format = strchr(format + (*format == '^') + 1, ']');
            if (format == NULL)
                return;
        }
        if (is_suppressed || *conversion == '%')
            continue;
        char *const target = va_arg(arguments, char *);
        assigned -= *conversion != 'n';
        if (strchr("s[", *conversion) != NULL && modifier == conversion)
            CHECK_WRITE(target, __real_strlen(target) + 1);
        else if (strchr("s[cSC", *conversion) != NULL)
            CHECK_WRITE(target, 1);
        else
            CHECK_WRITE(target, stored_size(modifier, *conversion));
    }
}

// A va_list is a pointer that is passed by value, so the original function does not consume this one.
INTERCEPTOR(int, vsscanf, const char *text, const char *format, va_list arguments)
{
    const int assigned = __real_vsscanf(text, format, arguments);
    faasm_asan_check_scanned(format, arguments, assigned);
    return assigned;
}

INTERCEPTOR(int, vfscanf, FILE *stream, const char *format, va_list arguments)
{
    const int assigned = __real_vfscanf(stream, format, arguments);
    faasm_asan_check_scanned(format, arguments, assigned);
    return assigned;
}
