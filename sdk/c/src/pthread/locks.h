// The bits of the attributes of locks.
#ifndef FAASM_SRC_PTHREAD_LOCKS_H
#define FAASM_SRC_PTHREAD_LOCKS_H

#include "../posix/clocks.h"
#include "thread.h"

enum { TYPE = 0x3, ROBUST = 0x4, PROTOCOL = 0x30, SHARED = 0x80, CEILING = 0x7f00, MONOTONIC = 0x8000 };

// The real-time priorities of Linux.
enum { MIN_PRIORITY = 1, MAX_PRIORITY = 99 };

// Whether a clock can time a wait.
INLINE int is_wait_clock(clockid_t clock)
{
    clock = __faasm_base_clock(clock);
    return clock == CLOCK_REALTIME || clock == CLOCK_MONOTONIC;
}

INLINE int is_valid_deadline(struct Deadline until)
{
    return until.time == NULL ||
           (is_wait_clock(until.clock) && until.time->tv_nsec >= 0 && until.time->tv_nsec < 1000000000);
}

// The ceiling in the bits of a mutex or its attributes. It is the lowest priority until it is set.
INLINE int priority_ceiling(unsigned bits)
{
    return bits & CEILING ? (int)(bits & CEILING) >> __builtin_ctz(CEILING) : MIN_PRIORITY;
}

#endif
