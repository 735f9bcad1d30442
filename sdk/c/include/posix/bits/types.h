// The names that glibc's headers give to the types of which they are made. Programs use them too.
#ifndef FAASM_POSIX_BITS_TYPES_H
#define FAASM_POSIX_BITS_TYPES_H

typedef __INT8_TYPE__ __int8_t, __int_least8_t;
typedef __UINT8_TYPE__ __uint8_t, __uint_least8_t;
typedef __INT16_TYPE__ __int16_t, __int_least16_t;
typedef __UINT16_TYPE__ __uint16_t, __uint_least16_t;
typedef __INT32_TYPE__ __int32_t, __int_least32_t;
typedef __UINT32_TYPE__ __uint32_t, __uint_least32_t;
typedef __INT64_TYPE__ __int64_t, __int_least64_t;
typedef __UINT64_TYPE__ __uint64_t, __uint_least64_t;
typedef __INTMAX_TYPE__ __intmax_t;
typedef __UINTMAX_TYPE__ __uintmax_t;
typedef __INTPTR_TYPE__ __intptr_t;

typedef unsigned char __u_char;
typedef unsigned short __u_short;
typedef unsigned __u_int;
typedef unsigned long __u_long;
typedef __INT64_TYPE__ __quad_t;
typedef __UINT64_TYPE__ __u_quad_t;
typedef char *__caddr_t;

// As the libc has those without the underscores.
typedef __INT64_TYPE__ __off_t, __off64_t, __loff_t, __time_t, __clock_t, __suseconds_t, __blkcnt_t, __blkcnt64_t;
typedef __UINT64_TYPE__ __dev_t, __ino_t, __ino64_t, __nlink_t, __fsblkcnt_t, __fsfilcnt_t;
typedef long __ssize_t, __blksize_t;
typedef int __pid_t, __key_t, __daddr_t;
typedef unsigned __mode_t, __uid_t, __gid_t, __id_t, __useconds_t, __socklen_t;

#endif
