// The signal state of threads, and signals that are sent to a thread.
#define _GNU_SOURCE
#include "thread.h"

struct ThreadSignals *faasm_own_signals(void) { return &__faasm_self->signals; }

void __faasm_enable_signals(pthread_t thread)
{
    faasm_lock_signals();
    if (thread->signals.listing == THREAD_UNLISTED)
        faasm_list_thread(&thread->signals, thread->first_mask);
    faasm_unlock_signals();
}

// Other threads do this when they set their first mask, or when they are sent a signal before that.
__attribute__((constructor(2))) static void enable_main_thread(void) { __faasm_enable_signals(__faasm_self); }

void __faasm_disable_signals(void)
{
    // Linux would have delivered these already.
    faasm_poll_interrupts();
    faasm_lock_signals();
    if (faasm_own_signals()->listing == THREAD_LISTED)
        faasm_unlist_thread(faasm_own_signals());
    faasm_unlock_signals();
}

static int send_to(pthread_t thread, int number, int code, union sigval value)
{
    if ((thread->state & ENDED) && (thread->state & JOINED))
        return ESRCH;
    __faasm_enable_signals(thread);
    return faasm_send_signal(&thread->signals, number, code, value);
}

int pthread_kill(pthread_t thread, int number) { return send_to(thread, number, SI_TKILL, (union sigval){0}); }

int pthread_sigqueue(pthread_t thread, int number, const union sigval value)
{
    return send_to(thread, number, SI_QUEUE, value);
}
