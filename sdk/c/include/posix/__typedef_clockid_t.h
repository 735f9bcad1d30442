// As on Linux, a clock is identified by an integer. The libc's type is a pointer.
#ifndef FAASM_POSIX_TYPEDEF_CLOCKID_T_H
#define FAASM_POSIX_TYPEDEF_CLOCKID_T_H

typedef int clockid_t;

#endif
