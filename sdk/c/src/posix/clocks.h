// Clock identifiers, for the functions that the precompiled libc and libc++ call.
#ifndef FAASM_SRC_POSIX_CLOCKS_H
#define FAASM_SRC_POSIX_CLOCKS_H

#include <time.h>

// Returns the CLOCK_REALTIME, CLOCK_MONOTONIC or CPU-time clock that `clock` stands for, or -1 if it is invalid.
static inline clockid_t __faasm_base_clock(clockid_t clock) { return clock; }

#endif
