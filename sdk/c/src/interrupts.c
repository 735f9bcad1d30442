// See interrupts.h.
#include "interrupts.h"

#include <wasi/api.h>

void faasm_begin_blocking(void) {}

int faasm_end_blocking(int was_interrupted, int fd, int restart)
{
    (void)was_interrupted, (void)fd, (void)restart;
    return 0;
}

void faasm_begin_masked_wait(const sigset_t *mask, sigset_t *saved)
{
    if (mask != NULL)
        sigprocmask(SIG_SETMASK, mask, saved);
}

void faasm_end_masked_wait(const sigset_t *mask, const sigset_t *saved)
{
    if (mask != NULL)
        sigprocmask(SIG_SETMASK, saved, NULL);
}

void faasm_broken_pipe(void) { raise(SIGPIPE); }

int64_t faasm_monotonic_ns(void)
{
    __wasi_timestamp_t now;
    if (__wasi_clock_time_get(__WASI_CLOCKID_MONOTONIC, 0, &now) != 0)
        __builtin_trap();
    return (int64_t)now;
}

int faasm_wait_for_handler(clockid_t clock, const struct timespec *until)
{
    if (until == NULL)
        return EDEADLK;
    const int error = clock_nanosleep(clock, TIMER_ABSTIME, until, NULL);
    return error == 0 ? ETIMEDOUT : error;
}
