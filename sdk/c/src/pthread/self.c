// What a thread has of its own: its identity, its stack, its handlers for a cancel, and its name.
#define _GNU_SOURCE
#include <string.h>

#include "thread.h"

#undef pthread_equal

// The bounds of the first thread's stack. Linkers before LLVM 16 do not define them.
WEAK extern char __stack_low, __stack_high;

static struct __pthread first = {.stack_top = &__stack_high, .stack_bottom = &__stack_low, .id = 1, .name = "main"};
_Thread_local pthread_t __faasm_self = &first;
atomic_int __faasm_threads = 1;

pthread_t pthread_self(void) { return __faasm_self; }

int pthread_equal(pthread_t one, pthread_t other) { return one == other; }

void _pthread_cleanup_push(struct __ptcb *cleanup, void (*run)(void *), void *argument)
{
    *cleanup = (struct __ptcb){run, argument, __faasm_self->cleanups};
    __faasm_self->cleanups = cleanup;
}

void _pthread_cleanup_pop(struct __ptcb *cleanup, int now)
{
    __faasm_self->cleanups = cleanup->__next;
    if (now)
        cleanup->__f(cleanup->__x);
}

void pthread_testcancel(void)
{
    if (__faasm_self->is_cancelled && __faasm_self->cancel_state == PTHREAD_CANCEL_ENABLE)
        pthread_exit(PTHREAD_CANCELED);
}

// Both settings are 0 or 1.
static int change(int *setting, int value, int *old)
{
    if (value != 0 && value != 1)
        return EINVAL;
    if (old != NULL)
        *old = *setting;
    *setting = value;
    if (__faasm_self->cancel_type == PTHREAD_CANCEL_ASYNCHRONOUS)
        pthread_testcancel();
    return 0;
}

int pthread_setcancelstate(int state, int *old) { return change(&__faasm_self->cancel_state, state, old); }

int pthread_setcanceltype(int type, int *old) { return change(&__faasm_self->cancel_type, type, old); }

int pthread_setname_np(pthread_t thread, const char *name)
{
    if (strlen(name) >= NAME_BYTES)
        return ERANGE;
    strcpy(thread->name, name);
    return 0;
}

int pthread_getname_np(pthread_t thread, char *name, size_t size)
{
    if (size < NAME_BYTES)
        return ERANGE;
    strcpy(name, thread->name);
    return 0;
}
