// How threads wait: by WebAssembly's instructions for that, at which the host lets another thread run.
#include <sched.h>

#include "../imports.h"
#include "thread.h"

#define BILLION 1000000000
// Two or three microseconds: about what it costs to sleep and be woken.
#define LOOKS 4000
// A lock that was lost to others so often after it became free is waited for asleep.
#define LOCK_TRIES 4

// Only in programs that use signals. Calls the handlers of those that were sent to this thread; whether there were any.
WEAK int __faasm_handle_signals(void);

// Nanoseconds until a deadline, 0 if it has passed, -1 for never.
static int64_t time_left(struct Deadline until)
{
    struct timespec now;
    if (until.time == NULL || clock_gettime(until.clock, &now) != 0)
        return -1;
    if (until.time->tv_sec < now.tv_sec)
        return 0;
    const int64_t seconds = until.time->tv_sec - now.tv_sec;
    if (seconds >= INT64_MAX / BILLION / 2)
        return -1;
    const int64_t left = seconds * BILLION + until.time->tv_nsec - now.tv_nsec;
    return left > 0 ? left : 0;
}

struct timespec __faasm_time_after(const struct timespec *time)
{
    struct timespec end;
    clock_gettime(CLOCK_MONOTONIC, &end);
    end.tv_nsec += time->tv_nsec;
    end.tv_sec += (time->tv_sec < INT32_MAX ? time->tv_sec : INT32_MAX) + end.tv_nsec / BILLION;
    end.tv_nsec %= BILLION;
    return end;
}

int __faasm_wait(atomic_int *word, int value, struct Deadline until)
{
    if (until.time != NULL && (until.time->tv_nsec < 0 || until.time->tv_nsec >= BILLION))
        return EINVAL;
    __faasm_check_stack();
    const int64_t left = time_left(until);
    if (left == 0)
        return ETIMEDOUT;
    // Whether the time is up its own clock says, when the caller comes again.
    __builtin_wasm_memory_atomic_wait32((int *)word, value, left);
    return 0;
}

static int is_to_end(pthread_t thread)
{
    return thread->cancel_state == PTHREAD_CANCEL_ENABLE && thread->is_cancelled;
}

int __faasm_wait_cancellable(atomic_int *word, int value, struct Deadline until)
{
    const pthread_t self = __faasm_self;
    // Either this thread sees what another has set for it, or that one sees where this one waits.
    self->waits_at = word;
    const int error = is_to_end(self) || self->signals != 0 ? 0 : __faasm_wait(word, value, until);
    self->waits_at = NULL;
    if (is_to_end(self))
        return ECANCELED;
    return self->signals != 0 && __faasm_handle_signals() ? EINTR : error;
}

void __faasm_interrupt(pthread_t thread)
{
    // It may be about to wait, and miss a wake. One that has left its wait takes the signal, or does not wait again.
    for (atomic_int *word; (word = thread->waits_at) != NULL && (is_to_end(thread) || thread->signals != 0);) {
        wake(word, INT_MAX);
        sched_yield();
    }
}

int __faasm_spin(atomic_int *word, int value)
{
    static atomic_int processors;
    if (processors == 0)
        processors = host_thread_count();
    if (__faasm_threads > processors || __faasm_threads == 1)
        return 0;
    for (int look = 0; look < LOOKS; look++)
        if (*word != value)
            return 1;
    return 0;
}

int __faasm_lock_slowly(atomic_int *word, struct Deadline until)
{
    for (int tries = 0; tries < LOCK_TRIES && *word != WANTED && __faasm_spin(word, HELD); tries++)
        if (try_lock(word))
            return 0;
    while (atomic_exchange(word, WANTED) != FREE) {
        const int error = __faasm_wait(word, WANTED, until);
        if (error != 0)
            return error;
    }
    return 0;
}

// The libc's nanosleep, usleep and sleep come here. They are cancellation points.
int clock_nanosleep(clockid_t clock, int flags, const struct timespec *time, struct timespec *left)
{
    struct timespec end = *time;
    if (time->tv_sec < 0 || time->tv_nsec < 0 || time->tv_nsec >= BILLION || (flags & ~TIMER_ABSTIME) != 0)
        return EINVAL;
    if (clock != CLOCK_REALTIME && clock != CLOCK_MONOTONIC)
        return ENOTSUP;
    if (flags == 0) {
        clock = CLOCK_MONOTONIC;
        end = __faasm_time_after(time);
    }
    const struct Deadline until = {clock, &end};
    atomic_int unchanging = 0;
    int error, waits = 0;
    while ((error = __faasm_wait_cancellable(&unchanging, 0, until)) == 0)
        waits++;
    if (error == ECANCELED)
        pthread_exit(PTHREAD_CANCELED);
    if (error == EINTR && flags == 0 && left != NULL) {
        const int64_t rest = time_left(until);
        *left = (struct timespec){rest / BILLION, (long)(rest % BILLION)};
    }
    // Who sleeps for no time wants to let others run.
    if (waits == 0)
        sched_yield();
    return error == ETIMEDOUT ? 0 : error;
}
