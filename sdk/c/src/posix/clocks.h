// Maps clock identifiers to the clocks of the host.
#ifndef FAASM_SRC_POSIX_CLOCKS_H
#define FAASM_SRC_POSIX_CLOCKS_H

#include <time.h>

// The precompiled libc and C++ library, and libraries built with older SDKs, identify a clock by the address of one of
// these. Identifiers are small integers, so the two kinds cannot collide.
extern const struct __clockid _CLOCK_REALTIME, _CLOCK_MONOTONIC, faasm_processor_clock, faasm_thread_clock;

// Returns the CLOCK_REALTIME, CLOCK_MONOTONIC or CPU-time clock that `clock` stands for, or -1 if it is invalid.
// These four have the same numbers in WASI.
clockid_t __faasm_base_clock(clockid_t clock);

#endif
