// Sleeps that signals can interrupt. The libc's nanosleep and usleep call clock_nanosleep.
#include <unistd.h>

#include "../interrupts.h"
#include "clocks.h"
#include "signals.h"

#pragma weak faasm_end_wait
#pragma weak faasm_run_handlers
#pragma weak faasm_wake_time

// Sleeps once, and then runs handlers. Sets `has_elapsed` if the whole time has passed.
static enum HandlerOutcome sleep_once(int64_t ns, int *has_elapsed)
{
    faasm_begin_blocking();
    *has_elapsed = !faasm_sleep_ns(ns);
    return faasm_end_wait != NULL && faasm_end_wait(!*has_elapsed) ? faasm_run_handlers() : NO_HANDLER;
}

static int64_t time_until(clockid_t clock, int64_t end)
{
    const int64_t left = end - faasm_clock_ns(clock);
    return left > 0 ? left : 0;
}

int clock_nanosleep(clockid_t clock, int flags, const struct timespec *time, struct timespec *remaining)
{
    clock = __faasm_base_clock(clock);
    if (clock != CLOCK_REALTIME && clock != CLOCK_MONOTONIC)
        return clock == CLOCK_PROCESS_CPUTIME_ID ? ENOTSUP : EINVAL;
    if (!is_valid_time(time))
        return EINVAL;
    const int is_absolute = flags & TIMER_ABSTIME;
    if (!is_absolute)
        clock = CLOCK_MONOTONIC;
    const int64_t end = time_to_ns(time) + (is_absolute ? 0 : faasm_clock_ns(clock));
    int64_t left = is_absolute ? time_until(clock, end) : time_to_ns(time);
    do {
        int has_elapsed;
        const enum HandlerOutcome outcome = sleep_once(left, &has_elapsed);
        if (left == 0 || (outcome == NO_HANDLER && has_elapsed && !is_absolute))
            break;
        left = time_until(clock, end);
        if (outcome != NO_HANDLER) {
            if (remaining != NULL && !is_absolute)
                *remaining = time_from_ns(left);
            return EINTR;
        }
    } while (left > 0);
    return 0;
}

__attribute__((alias("clock_nanosleep"))) int __clock_nanosleep(clockid_t, int, const struct timespec *,
                                                                struct timespec *);

// The libc's does not return the remaining time.
__attribute__((weak)) unsigned sleep(unsigned seconds)
{
    struct timespec time = {seconds, 0};
    return errno_result(clock_nanosleep(CLOCK_MONOTONIC, 0, &time, &time)) == 0 ? 0 : (unsigned)time.tv_sec;
}

#ifndef FAASM_OWN_THREADS
int faasm_wait_for_handler(clockid_t clock, const struct timespec *until)
{
    if (until != NULL && (until->tv_nsec < 0 || until->tv_nsec >= NS_PER_SECOND))
        return EINVAL;
    if (until == NULL && (faasm_wake_time == NULL || faasm_wake_time() == NO_LIMIT))
        return EDEADLK;
    const int64_t left = until == NULL ? NO_LIMIT : time_until(__faasm_base_clock(clock), time_to_ns(until));
    if (left == 0)
        return ETIMEDOUT;
    int has_elapsed;
    const enum HandlerOutcome outcome = sleep_once(left, &has_elapsed);
    return outcome == HANDLER_INTERRUPTS || (outcome == HANDLER_RESTARTS && until != NULL) ? EINTR : 0;
}
#endif
