// glibc's extensions of glob.
#ifndef FAASM_POSIX_GLOB_H
#define FAASM_POSIX_GLOB_H

#include_next <glob.h>

#define GLOB_BRACE 0x400
#define GLOB_NOMAGIC 0x800
#define GLOB_TILDE 0x1000
#define GLOB_ONLYDIR 0x2000
#define GLOB_TILDE_CHECK 0x4000
#define GLOB_ABEND GLOB_ABORTED

#ifdef __cplusplus
extern "C" {
#endif

int glob(const char *__restrict pattern, int flags, int (*on_error)(const char *, int), glob_t *__restrict result)
    __asm__("faasm_glob");
#ifdef _GNU_SOURCE
int glob_pattern_p(const char *pattern, int quote);
#endif

#ifdef __cplusplus
}
#endif

#endif
