// The limits that the libc's limits.h lacks, with glibc's values.
#ifndef FAASM_POSIX_LIMITS_H
#define FAASM_POSIX_LIMITS_H

#include_next <limits.h>

#include <bits/wordsize.h>

#if defined(_POSIX_SOURCE) || defined(_POSIX_C_SOURCE) || defined(_XOPEN_SOURCE) || defined(_GNU_SOURCE) || \
    defined(_BSD_SOURCE)
#undef PTHREAD_STACK_MIN
#undef SEM_VALUE_MAX
#define PTHREAD_STACK_MIN 16384
#define SEM_VALUE_MAX 0x7fffffff
#define AIO_PRIO_DELTA_MAX 20
#define MQ_PRIO_MAX 32768
#define RTSIG_MAX 32
#define BC_BASE_MAX 99
#define BC_DIM_MAX 2048
#define BC_SCALE_MAX 99
#define BC_STRING_MAX 1000
#define EXPR_NEST_MAX 32
#define MAX_CANON 255
#define MAX_INPUT 255
#ifndef PTHREAD_KEYS_MAX
#define PTHREAD_KEYS_MAX 128
#endif
#ifndef PTHREAD_DESTRUCTOR_ITERATIONS
#define PTHREAD_DESTRUCTOR_ITERATIONS 4
#endif
#ifndef DELAYTIMER_MAX
#define DELAYTIMER_MAX 0x7fffffff
#endif
#ifndef LINE_MAX
#define LINE_MAX 2048
#endif
#ifndef LOGIN_NAME_MAX
#define LOGIN_NAME_MAX 256
#endif
#ifndef PIPE_BUF
#define PIPE_BUF 4096
#endif
#endif

#if defined(_GNU_SOURCE) && !defined(CHAR_WIDTH)
#define CHAR_WIDTH 8
#define SCHAR_WIDTH 8
#define UCHAR_WIDTH 8
#define SHRT_WIDTH 16
#define USHRT_WIDTH 16
#define INT_WIDTH 32
#define UINT_WIDTH 32
#define LONG_WIDTH (8 * __SIZEOF_LONG__)
#define ULONG_WIDTH (8 * __SIZEOF_LONG__)
#define LLONG_WIDTH 64
#define ULLONG_WIDTH 64
#endif

#endif
