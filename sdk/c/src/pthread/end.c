// How a thread ends, and who waits for that.
#define _GNU_SOURCE
#include <stdlib.h>

#include "../imports.h"
#include "../posix/clocks.h"
#include "thread.h"

// Each is there only if the program uses what it is for.
WEAK void __faasm_destroy_thread_locals(void);
WEAK void __faasm_destroy_keys(void);
WEAK void __faasm_abandon_mutexes(void);
WEAK void __faasm_empty_cache(void);
#pragma weak __faasm_disable_signals
#pragma weak __faasm_release_streams
#pragma weak faasm_stop_waiting

static void destroy_what_it_has(pthread_t self)
{
    self->cancel_state = PTHREAD_CANCEL_DISABLE;
    if (__faasm_destroy_thread_locals != NULL)
        __faasm_destroy_thread_locals();
    if (__faasm_destroy_keys != NULL)
        __faasm_destroy_keys();
    // The destructors of keys may have used some again.
    if (__faasm_destroy_thread_locals != NULL)
        __faasm_destroy_thread_locals();
    if (__faasm_abandon_mutexes != NULL)
        __faasm_abandon_mutexes();
    if (--__faasm_threads == 0)
        exit(0);
    if (__faasm_disable_signals != NULL)
        __faasm_disable_signals();
    if (__faasm_empty_cache != NULL)
        __faasm_empty_cache();
}

// Its last step gives the thread's memory to others, its stack too. WebAssembly keeps return addresses and the
// locals of these functions elsewhere, so they can still return.
void __faasm_end(pthread_t self)
{
    destroy_what_it_has(self);
    if (atomic_fetch_or(&self->state, ENDING) & DETACHED)
        __faasm_release(self);
    else if (atomic_fetch_or(&self->state, ENDED) & AWAITED)
        wake(&self->state, INT_MAX);
}

void pthread_exit(void *result)
{
    const pthread_t self = __faasm_self;
    self->result = result;
    self->cancel_state = PTHREAD_CANCEL_DISABLE;
    if (faasm_stop_waiting != NULL)
        faasm_stop_waiting();
    if (result == PTHREAD_CANCELED && __faasm_release_streams != NULL)
        __faasm_release_streams();
    while (self->cleanups != NULL)
        _pthread_cleanup_pop(self->cleanups, 1);
    __faasm_end(self);
    host_thread_exit();
}

// 0 once it has ended.
static int await_end(pthread_t thread, struct Deadline until, int (*wait)(atomic_int *, int, struct Deadline))
{
    for (int state; !((state = thread->state) & ENDED);) {
        if (__faasm_spin(&thread->state, state) ||
            !atomic_compare_exchange_strong(&thread->state, &state, state | AWAITED))
            continue;
        const int error = wait(&thread->state, state | AWAITED, until);
        if (error != 0 && error != EINTR)
            return error;
    }
    return 0;
}

static void abandon_join(void *thread)
{
    __faasm_self->joins = NULL;
    ((pthread_t)thread)->state &= ~JOINED;
}

int pthread_clockjoin_np(pthread_t thread, void **result, clockid_t clock, const struct timespec *until)
{
    clock = __faasm_base_clock(clock);
    if (clock != CLOCK_REALTIME && clock != CLOCK_MONOTONIC)
        return EINVAL;
    if (thread->state & DETACHED)
        return EINVAL;
    if (thread == __faasm_self || thread->joins == __faasm_self)
        return EDEADLK;
    const int state = atomic_fetch_or(&thread->state, JOINED);
    if (state & JOINED)
        return state & ENDED ? ESRCH : EINVAL;
    int error;
    __faasm_self->joins = thread;
    pthread_cleanup_push(abandon_join, thread);
    error = await_end(thread, (struct Deadline){clock, until}, __faasm_wait_cancellable);
    pthread_cleanup_pop(error != 0);
    if (error == ECANCELED)
        pthread_exit(PTHREAD_CANCELED);
    if (error != 0)
        return error;
    __faasm_self->joins = NULL;
    if (result != NULL)
        *result = thread->result;
    __faasm_release(thread);
    return 0;
}

int pthread_timedjoin_np(pthread_t thread, void **result, const struct timespec *until)
{
    return pthread_clockjoin_np(thread, result, CLOCK_REALTIME, until);
}

int pthread_join(pthread_t thread, void **result) { return pthread_timedjoin_np(thread, result, NULL); }

int pthread_tryjoin_np(pthread_t thread, void **result)
{
    return thread->state & ENDED ? pthread_join(thread, result) : EBUSY;
}

int pthread_detach(pthread_t thread)
{
    // A thread that is being joined is released by its joiner.
    if (thread->state & JOINED)
        return thread->state & ENDED ? ESRCH : 0;
    const int state = atomic_fetch_or(&thread->state, DETACHED);
    if (state & DETACHED)
        return EINVAL;
    if (state & ENDING) {
        await_end(thread, NEVER, __faasm_wait_uninterruptibly);
        __faasm_release(thread);
    }
    return 0;
}
