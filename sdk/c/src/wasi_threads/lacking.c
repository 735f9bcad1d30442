// What the threads of a wasi-sdk may lack. Where it has them, its own are taken.
#define _GNU_SOURCE
#include <errno.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>

#include "../imports.h"
#include "../posix/clocks.h"

#define WEAK __attribute__((weak))

struct Local {
    struct Local *next;
    void (*destroy)(void *);
    void *object;
};

static pthread_key_t locals;
static _Thread_local int is_first;

int __cxa_thread_atexit(void (*destroy)(void *), void *object, void *module);

static void destroy_locals(void *first)
{
    for (struct Local *local = first, *next; local != NULL; local = next) {
        next = local->next;
        local->destroy(local->object);
        free(local);
    }
}

static void destroy_at_exit(void) { destroy_locals(pthread_getspecific(locals)); }

__attribute__((constructor(50))) static void begin(void)
{
    is_first = 1;
    pthread_key_create(&locals, destroy_locals);
    atexit(destroy_at_exit);
}

WEAK int __cxa_thread_atexit(void (*destroy)(void *), void *object, void *module)
{
    (void)module;
    struct Local *const local = malloc(sizeof *local);
    if (local == NULL)
        return -1;
    *local = (struct Local){pthread_getspecific(locals), destroy, object};
    return pthread_setspecific(locals, local);
}

// Only the libc could tell those who join another thread than the first that it has ended.
WEAK void pthread_exit(void *result)
{
    (void)result;
    if (is_first) {
        fflush(NULL);
        host_thread_exit();
    }
    fputs("pthread_exit: not supported by this wasi-sdk; return from the thread function, or use the toolchain from "
          "`faasm setup`\n",
          stderr);
    abort();
}

WEAK int pthread_getname_np(pthread_t thread, char *name, size_t size)
{
    (void)thread, (void)name, (void)size;
    return ENOTSUP;
}

WEAK int pthread_mutex_getprioceiling(const pthread_mutex_t *__restrict mutex, int *__restrict ceiling)
{
    (void)mutex, (void)ceiling;
    return EINVAL;
}

// The libc's function would dereference the identifier. It stores WASI's number of the clock, which is the same.
int pthread_condattr_setclock(pthread_condattr_t *attributes, clockid_t clock)
{
    const unsigned shared = 0x80000000;
    clock = __faasm_base_clock(clock);
    if (clock != CLOCK_REALTIME && clock != CLOCK_MONOTONIC)
        return EINVAL;
    attributes->__attr = (attributes->__attr & shared) | (unsigned)clock;
    return 0;
}
