// Waits in a program without threads. Only a deadline or a signal handler can end one; otherwise it fails with EDEADLK.
#include "shared.h"

#include "../interrupts.h"
#include "../pthread/thread.h"

int __faasm_spin(atomic_int *word, int value) { return *word != value; }

int __faasm_wait_cancellable(atomic_int *word, int value, struct Deadline until)
{
    if (__faasm_self->is_cancelled && __faasm_self->cancel_state == PTHREAD_CANCEL_ENABLE)
        return ECANCELED;
    return *word != value ? 0 : faasm_wait_for_handler(until.clock, until.time);
}

int __faasm_wait(atomic_int *word, int value, struct Deadline until)
{
    const int error = *word != value ? 0 : faasm_wait_for_handler(until.clock, until.time);
    return error == EINTR ? 0 : error;
}

int __faasm_lock_slowly(atomic_int *word, struct Deadline until)
{
    int error = 0;
    while (error == 0 && !try_lock(word))
        error = __faasm_wait(word, HELD, until);
    return error;
}
