// pthread_cancel. It has its own file, because it makes all the waits of a program interruptible.
#include "thread.h"

int pthread_cancel(pthread_t thread)
{
    // A detached thread may exit as soon as it sees the request, but not while this lock is held.
    faasm_lock_signals();
    thread->is_cancelled = 1;
    if (thread->cancel_state == PTHREAD_CANCEL_ENABLE)
        __faasm_interrupt(&thread->signals);
    faasm_unlock_signals();
    if (thread == __faasm_self && thread->cancel_type == PTHREAD_CANCEL_ASYNCHRONOUS)
        pthread_testcancel();
    return 0;
}
