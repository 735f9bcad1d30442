// Checks the arguments of the string functions, which are not instrumented. The libc's own calls arrive here too, so
// this also covers the strings that it prints or copies.
#include "address.h"

// The number of bytes that a function with a limit reads of a string.
ALWAYS_INLINE size_t with_terminator(size_t length, size_t limit) { return length < limit ? length + 1 : limit; }

INTERCEPTOR(size_t, strlen, const char *text)
{
    const size_t length = __real_strlen(text);
    CHECK_READ(text, length + 1);
    return length;
}

INTERCEPTOR(size_t, strnlen, const char *text, size_t limit)
{
    const size_t length = __real_strnlen(text, limit);
    CHECK_READ(text, with_terminator(length, limit));
    return length;
}

// The compiler replaces most calls of these three, but not with -fno-builtin or through a pointer.
void *__asan_memcpy(void *to, const void *from, size_t size);
void *__asan_memmove(void *to, const void *from, size_t size);
void *__asan_memset(void *to, int value, size_t size);

INTERCEPTOR(void *, memcpy, void *to, const void *from, size_t size) { return __asan_memcpy(to, from, size); }
INTERCEPTOR(void *, memmove, void *to, const void *from, size_t size) { return __asan_memmove(to, from, size); }
INTERCEPTOR(void *, memset, void *to, int value, size_t size) { return __asan_memset(to, value, size); }

INTERCEPTOR(int, memcmp, const void *left, const void *right, size_t size)
{
    CHECK_READ(left, size);
    CHECK_READ(right, size);
    return __real_memcmp(left, right, size);
}

INTERCEPTOR(void *, memchr, const void *bytes, int wanted, size_t size)
{
    char *const found = __real_memchr(bytes, wanted, size);
    CHECK_READ(bytes, found != NULL ? (size_t)(found - (const char *)bytes) + 1 : size);
    return found;
}

ALWAYS_INLINE void check_copy(const char *kind, char *to, size_t written, const char *from, size_t read)
{
    CHECK_READ(from, read);
    CHECK_WRITE(to, written);
    faasm_asan_check_overlap(kind, to, read, from, read);
}

INTERCEPTOR(char *, strcpy, char *to, const char *from)
{
    const size_t size = __real_strlen(from) + 1;
    check_copy("strcpy-param-overlap", to, size, from, size);
    return __real_strcpy(to, from);
}

INTERCEPTOR(char *, stpcpy, char *to, const char *from)
{
    const size_t size = __real_strlen(from) + 1;
    check_copy("stpcpy-param-overlap", to, size, from, size);
    return __real_stpcpy(to, from);
}

INTERCEPTOR(char *, strncpy, char *to, const char *from, size_t limit)
{
    check_copy("strncpy-param-overlap", to, limit, from, with_terminator(__real_strnlen(from, limit), limit));
    return __real_strncpy(to, from, limit);
}

INTERCEPTOR(char *, strcat, char *to, const char *from)
{
    const size_t length = __real_strlen(to);
    const size_t size = __real_strlen(from) + 1;
    CHECK_READ(to, length);
    check_copy("strcat-param-overlap", to + length, size, from, size);
    return __real_strcat(to, from);
}

INTERCEPTOR(char *, strncat, char *to, const char *from, size_t limit)
{
    const size_t length = __real_strlen(to);
    const size_t added = __real_strnlen(from, limit);
    CHECK_READ(to, length);
    check_copy("strncat-param-overlap", to + length, added + 1, from, with_terminator(added, limit));
    return __real_strncat(to, from, limit);
}

// A comparison reads up to the first difference.
ALWAYS_INLINE void check_comparison(const char *left, const char *right, size_t limit)
{
    size_t length = 0;
    while (length < limit && left[length] == right[length] && left[length] != '\0')
        length++;
    CHECK_READ(left, with_terminator(length, limit));
    CHECK_READ(right, with_terminator(length, limit));
}

INTERCEPTOR(int, strcmp, const char *left, const char *right)
{
    check_comparison(left, right, SIZE_MAX);
    return __real_strcmp(left, right);
}

INTERCEPTOR(int, strncmp, const char *left, const char *right, size_t limit)
{
    check_comparison(left, right, limit);
    return __real_strncmp(left, right, limit);
}

INTERCEPTOR(char *, strchr, const char *text, int wanted)
{
    char *const found = __real_strchr(text, wanted);
    CHECK_READ(text, (found != NULL ? (size_t)(found - text) : __real_strlen(text)) + 1);
    return found;
}

INTERCEPTOR(char *, strrchr, const char *text, int wanted)
{
    CHECK_READ(text, __real_strlen(text) + 1);
    return __real_strrchr(text, wanted);
}

INTERCEPTOR(char *, strstr, const char *text, const char *wanted)
{
    const size_t length = __real_strlen(wanted);
    CHECK_READ(wanted, length + 1);
    char *const found = __real_strstr(text, wanted);
    CHECK_READ(text, found != NULL ? (size_t)(found - text) + length : __real_strlen(text) + 1);
    return found;
}

INTERCEPTOR(void, qsort, void *elements, size_t count, size_t size, int (*compare)(const void *, const void *))
{
    CHECK_WRITE(elements, count * size);
    __real_qsort(elements, count, size, compare);
}
