// The SDK's iconv follows glibc, and uses the libc's functions of the same names.
#ifndef FAASM_POSIX_ICONV_H
#define FAASM_POSIX_ICONV_H

#include_next <iconv.h>

#ifdef __cplusplus
extern "C" {
#endif

iconv_t iconv_open(const char *to, const char *from) __asm__("faasm_iconv_open");
size_t iconv(iconv_t descriptor, char **__restrict in, size_t *__restrict in_left, char **__restrict out,
             size_t *__restrict out_left) __asm__("faasm_iconv");
int iconv_close(iconv_t descriptor) __asm__("faasm_iconv_close");

#ifdef __cplusplus
}
#endif

#endif
