// Linux's error numbers that WASI lacks. They follow WASI's, which end at 76.
#ifndef FAASM_POSIX_ERRNO_H
#define FAASM_POSIX_ERRNO_H

#include_next <errno.h>

#define ENODATA 100
#define ENOSR 101
#define ENOSTR 102
#define ETIME 103
#define ENOTBLK 104
#define ESHUTDOWN 105
#define EHOSTDOWN 106
#define EPFNOSUPPORT 107
#define ESOCKTNOSUPPORT 108
#define ETOOMANYREFS 109
#define EUSERS 110
#define EREMOTE 111
#define EREMOTEIO 112
#define ENONET 113
#define EBADFD 114
#define EBADE 115
#define EBADR 116
#define EBADRQC 117
#define ECHRNG 118
#define ECOMM 119
#define ELIBACC 120
#define ELIBBAD 121
#define ENOPKG 122
#define ENOTUNIQ 123
#define EREMCHG 124
#define ERESTART 125
#define ESTRPIPE 126
#define EUCLEAN 127
#define EUNATCH 128
#define ENOMEDIUM 129
#define EMEDIUMTYPE 130
#define ENOKEY 131
#define EKEYEXPIRED 132
#define EKEYREVOKED 133
#define EKEYREJECTED 134
#define EDEADLOCK EDEADLK

#if defined(_GNU_SOURCE) && !defined(__error_t_defined)
#define __error_t_defined 1
typedef int error_t;
#endif

#endif
