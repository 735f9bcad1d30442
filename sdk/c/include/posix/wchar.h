// glibc's extensions of wchar.h.
#ifndef FAASM_POSIX_WCHAR_H
#define FAASM_POSIX_WCHAR_H

#include_next <wchar.h>

#ifdef __cplusplus
extern "C" {
#endif

#ifdef _GNU_SOURCE
wchar_t *wmempcpy(wchar_t *__restrict to, const wchar_t *__restrict from, size_t count);
wchar_t *wcschrnul(const wchar_t *text, wchar_t character);
#endif

#ifdef __cplusplus
}
#endif

#endif
