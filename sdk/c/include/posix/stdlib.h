// What programs expect of stdlib.h beyond the libc's.
#ifndef FAASM_POSIX_STDLIB_H
#define FAASM_POSIX_STDLIB_H

#include_next <stdlib.h>

#include <bits/types.h>
#include <bits/waitstatus.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

int system(const char *command);
int mkstemp(char *name);
char *mkdtemp(char *name);
char *mktemp(char *name);
char *realpath(const char *__restrict path, char *__restrict resolved);
void *memalign(size_t alignment, size_t size);
void *valloc(size_t size);
char *secure_getenv(const char *name);
int getloadavg(double *loads, int count);
int mkostemp(char *name, int flags);
int mkstemps(char *name, int suffix);
int mkostemps(char *name, int suffix, int flags);
char *canonicalize_file_name(const char *path);
void qsort_r(void *items, size_t count, size_t size,
             int (*compare)(const void *, const void *, void *), void *argument);
#if defined(_GNU_SOURCE) || defined(_BSD_SOURCE)
int rpmatch(const char *response);
long long strtoq(const char *__restrict text, char **__restrict end, int base);
unsigned long long strtouq(const char *__restrict text, char **__restrict end, int base);
#endif
int on_exit(void (*run)(int, void *), void *argument);

// Inline, as in glibc, so that the comparison can be inlined too. In C, a program may still define its own.
#if !defined(__cplusplus) && defined(__OPTIMIZE__) && !defined(bsearch)
extern __inline __attribute__((__gnu_inline__)) void *bsearch(const void *__key, const void *__items, size_t __count,
                                                              size_t __size,
                                                              int (*__compare)(const void *, const void *))
{
    size_t __first = 0;
    while (__first < __count) {
        const size_t __middle = __first + (__count - __first) / 2;
        void *const __item = (char *)__items + __middle * __size;
        const int __order = __compare(__key, __item);
        if (__order == 0)
            return __item;
        if (__order < 0)
            __count = __middle;
        else
            __first = __middle + 1;
    }
    return 0;
}
#endif

struct random_data {
    int32_t *__faasm_words;
    int __faasm_kind, __faasm_at;
};
int random_r(struct random_data *state, int32_t *result);
int srandom_r(unsigned seed, struct random_data *state);
int initstate_r(unsigned seed, char *memory, size_t size, struct random_data *state);
int setstate_r(char *memory, struct random_data *state);

struct drand48_data {
    unsigned short __faasm_x[3];
};
int srand48_r(long seed, struct drand48_data *state);
int drand48_r(struct drand48_data *state, double *result);
int lrand48_r(struct drand48_data *state, long *result);
int mrand48_r(struct drand48_data *state, long *result);
int erand48_r(unsigned short x[3], struct drand48_data *state, double *result);
int nrand48_r(unsigned short x[3], struct drand48_data *state, long *result);
int jrand48_r(unsigned short x[3], struct drand48_data *state, long *result);

#ifdef __cplusplus
}
#endif

#endif
