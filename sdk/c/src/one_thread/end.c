// Exiting, joining, detaching and cancelling the only thread.
#define _GNU_SOURCE
#include "shared.h"

#include <stdlib.h>

#include "../pthread/thread.h"

// Defined only in programs that use keys.
WEAK void __faasm_destroy_keys(void);

void pthread_exit(void *result)
{
    (void)result;
    __faasm_self->cancel_state = PTHREAD_CANCEL_DISABLE;
    while (__faasm_self->cleanups != NULL)
        _pthread_cleanup_pop(__faasm_self->cleanups, 1);
    if (__faasm_destroy_keys != NULL)
        __faasm_destroy_keys();
    exit(0);
}

int pthread_join(pthread_t thread, void **result)
{
    (void)result;
    return thread != __faasm_self ? ESRCH : thread->state & DETACHED ? EINVAL : EDEADLK;
}

int pthread_clockjoin_np(pthread_t thread, void **result, clockid_t clock, const struct timespec *until)
{
    (void)clock, (void)until;
    return pthread_join(thread, result);
}

int pthread_detach(pthread_t thread)
{
    return thread != __faasm_self ? ESRCH : atomic_fetch_or(&thread->state, DETACHED) & DETACHED ? EINVAL : 0;
}

int pthread_cancel(pthread_t thread)
{
    if (thread != __faasm_self)
        return ESRCH;
    thread->is_cancelled = 1;
    if (thread->cancel_type == PTHREAD_CANCEL_ASYNCHRONOUS)
        pthread_testcancel();
    return 0;
}
