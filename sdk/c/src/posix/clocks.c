// Reading clocks, with the identifiers of Linux.
#include <stdint.h>
#include <wasi/api.h>

#include "clocks.h"
#include "errors.h"

#define NANOSECONDS 1000000000

// The libc for ILP32, and objects from earlier SDKs, identify a clock by the address of such a structure.
#ifndef __LP64__
struct __clockid {
    __wasi_clockid_t id;
};

const struct __clockid faasm_processor_clock = {__WASI_CLOCKID_PROCESS_CPUTIME_ID};
const struct __clockid faasm_thread_clock = {__WASI_CLOCKID_THREAD_CPUTIME_ID};
#endif

clockid_t __faasm_base_clock(clockid_t clock)
{
    switch (clock) {
    case CLOCK_REALTIME:
    case CLOCK_MONOTONIC:
    case CLOCK_PROCESS_CPUTIME_ID:
    case CLOCK_THREAD_CPUTIME_ID:
        return clock;
    case CLOCK_REALTIME_COARSE:
    case CLOCK_TAI:
        return CLOCK_REALTIME;
    case CLOCK_MONOTONIC_RAW:
    case CLOCK_MONOTONIC_COARSE:
    case CLOCK_BOOTTIME:
        return CLOCK_MONOTONIC;
    }
#ifdef __LP64__
    return -1;
#else
    const struct __clockid *const address = (const struct __clockid *)(uintptr_t)clock;
    const int is_known = address == &_CLOCK_REALTIME || address == &_CLOCK_MONOTONIC ||
                         address == &faasm_processor_clock || address == &faasm_thread_clock;
    return is_known ? (clockid_t)address->id : -1;
#endif
}

static __wasi_clockid_t host_clock(clockid_t clock)
{
#ifndef __wasm_atomics__
    if (clock == CLOCK_THREAD_CPUTIME_ID)
        return __WASI_CLOCKID_PROCESS_CPUTIME_ID;
#endif
    return (__wasi_clockid_t)clock;
}

static int store_time(__wasi_errno_t error, const __wasi_timestamp_t *nanoseconds, struct timespec *time)
{
    if (error == 0 && time != NULL)
        *time = (struct timespec){(time_t)(*nanoseconds / NANOSECONDS), (long)(*nanoseconds % NANOSECONDS)};
    return status_of(error);
}

// The libc calls this name. A program may define its own clock_gettime.
int __clock_gettime(clockid_t clock, struct timespec *time)
{
    __wasi_timestamp_t now;
    clock = __faasm_base_clock(clock);
    return store_time(clock < 0 ? EINVAL : __wasi_clock_time_get(host_clock(clock), 1, &now), &now, time);
}

extern __typeof__(__clock_gettime) clock_gettime __attribute__((weak, alias("__clock_gettime")));

int clock_getres(clockid_t clock, struct timespec *resolution)
{
    __wasi_timestamp_t step;
    clock = __faasm_base_clock(clock);
    return store_time(clock < 0 ? EINVAL : __wasi_clock_res_get(host_clock(clock), &step), &step, resolution);
}
