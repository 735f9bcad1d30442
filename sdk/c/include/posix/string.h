// What programs expect of string.h beyond the libc's.
#ifndef FAASM_POSIX_STRING_H
#define FAASM_POSIX_STRING_H

#include_next <string.h>

#ifdef __cplusplus
extern "C" {
#endif

void *rawmemchr(const void *memory, int byte);
#ifdef _GNU_SOURCE
const char *strerrordesc_np(int error);
#define strndupa(text, max)                                                                       \
    (__extension__({                                                                              \
        const char *__text = (text);                                                              \
        const size_t __length = strnlen(__text, (max));                                           \
        char *__copy = (char *)__builtin_alloca(__length + 1);                                    \
        __copy[__length] = '\0';                                                                  \
        (char *)memcpy(__copy, __text, __length);                                                 \
    }))
#endif

#ifdef __cplusplus
}
#endif

// The GNU basename, which does not modify its argument. It is an overload, so that a program can define its own.
// Old C needs no declaration, and may have one without parameters.
#if !defined(basename) && (defined(__cplusplus) || __STDC_VERSION__ >= 199901L)
#ifdef __cplusplus
extern "C++" {
#endif
static __inline __attribute__((overloadable, unused)) char *basename(const volatile char *path)
{
    char *const slash = strrchr((char *)path, '/');
    return slash != 0 ? slash + 1 : (char *)path;
}
#ifdef __cplusplus
}
#endif
#endif

#endif
