// Signals between threads. A thread takes one that was sent to it when it is at a cancellation point that waits.
#include "../posix/signals.h"

#include "thread.h"

int __faasm_handle_signals(void);

// Counts the signals that were left for whichever thread takes them.
static atomic_int arrivals;

int pthread_kill(pthread_t thread, int number)
{
    sigset_t set = 0;
    if (number == 0)
        return 0;
    if (sigaddset(&set, number) != 0)
        return EINVAL;
    if (thread == __faasm_self)
        return raise(number);
    thread->signals |= set;
    __faasm_interrupt(thread);
    return 0;
}

int __faasm_handle_signals(void) { return faasm_receive_signals(atomic_exchange(&__faasm_self->signals, 0)); }

void faasm_announce_signal(void)
{
    arrivals++;
    wake(&arrivals, INT_MAX);
}

int faasm_await_signal(int (*take)(const sigset_t *), const sigset_t *set, const struct timespec *within)
{
    struct timespec end;
    if (within != NULL)
        end = __faasm_time_after(within);
    for (;;) {
        const int seen = arrivals, number = take(set);
        if (number != 0)
            return number;
        const struct Deadline until = {CLOCK_MONOTONIC, within != NULL ? &end : NULL};
        const int error = __faasm_wait_cancellable(&arrivals, seen, until);
        if (error == ECANCELED)
            pthread_exit(PTHREAD_CANCELED);
        if (error != 0) {
            errno = error == ETIMEDOUT ? EAGAIN : error;
            return -1;
        }
    }
}
