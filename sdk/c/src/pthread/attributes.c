// The attributes of threads. Those for the scheduler are kept and change nothing: the node decides who runs.
#define _GNU_SOURCE
#include <string.h>

#include "locks.h"

#define OF(attributes) ((struct Attributes *)(uintptr_t)(attributes))

// 0 unless pthread_setattr_default_np has set it.
atomic_size_t __faasm_chosen_stack_size;

int pthread_attr_init(pthread_attr_t *attributes)
{
    memset(attributes, 0, sizeof *attributes);
    OF(attributes)->guard_size = PAGESIZE;
    return 0;
}

int pthread_attr_destroy(pthread_attr_t *attributes)
{
    (void)attributes;
    return 0;
}

#define ATTRIBUTE(name, type, field, is_valid)                                                    \
    int pthread_attr_set##name(pthread_attr_t *attributes, type value)                            \
    {                                                                                             \
        if (!(is_valid))                                                                          \
            return EINVAL;                                                                        \
        OF(attributes)->field = value;                                                            \
        return 0;                                                                                 \
    }                                                                                             \
    int pthread_attr_get##name(const pthread_attr_t *attributes, type *value)                     \
    {                                                                                             \
        *value = OF(attributes)->field;                                                           \
        return 0;                                                                                 \
    }
ATTRIBUTE(detachstate, int, is_detached, value == PTHREAD_CREATE_JOINABLE || value == PTHREAD_CREATE_DETACHED)
ATTRIBUTE(guardsize, size_t, guard_size, 1)
ATTRIBUTE(inheritsched, int, inherits, value == PTHREAD_INHERIT_SCHED || value == PTHREAD_EXPLICIT_SCHED)
ATTRIBUTE(schedpolicy, int, policy, value == SCHED_OTHER || value == SCHED_FIFO || value == SCHED_RR)

int pthread_attr_setstacksize(pthread_attr_t *attributes, size_t size)
{
    return pthread_attr_setstack(attributes, OF(attributes)->stack, size);
}

int pthread_attr_getstacksize(const pthread_attr_t *__restrict attributes, size_t *__restrict size)
{
    *size = OF(attributes)->stack_size != 0 ? OF(attributes)->stack_size : __faasm_default_stack();
    return 0;
}

int pthread_attr_setstack(pthread_attr_t *attributes, void *stack, size_t size)
{
    if (size < PTHREAD_STACK_MIN)
        return EINVAL;
    OF(attributes)->stack = stack;
    OF(attributes)->stack_size = size;
    return 0;
}

int pthread_attr_getstack(const pthread_attr_t *__restrict attributes, void **__restrict stack,
                          size_t *__restrict size)
{
    *stack = OF(attributes)->stack;
    return pthread_attr_getstacksize(attributes, size);
}

int pthread_attr_setscope(pthread_attr_t *attributes, int scope)
{
    (void)attributes;
    return scope == PTHREAD_SCOPE_SYSTEM ? 0 : scope == PTHREAD_SCOPE_PROCESS ? ENOTSUP : EINVAL;
}

int pthread_attr_getscope(const pthread_attr_t *__restrict attributes, int *__restrict scope)
{
    (void)attributes;
    *scope = PTHREAD_SCOPE_SYSTEM;
    return 0;
}

int pthread_attr_setschedparam(pthread_attr_t *__restrict attributes, const struct sched_param *__restrict how)
{
    const int is_real_time = OF(attributes)->policy != SCHED_OTHER;
    if (is_real_time ? how->sched_priority < MIN_PRIORITY || how->sched_priority > MAX_PRIORITY : how->sched_priority != 0)
        return EINVAL;
    OF(attributes)->priority = how->sched_priority;
    return 0;
}

int pthread_attr_getschedparam(const pthread_attr_t *__restrict attributes, struct sched_param *__restrict how)
{
    *how = (struct sched_param){.sched_priority = OF(attributes)->priority};
    return 0;
}

int pthread_getattr_np(pthread_t thread, pthread_attr_t *attributes)
{
    *OF(attributes) = (struct Attributes){.stack = thread->stack_bottom,
                                          .stack_size = (size_t)(thread->stack_top - thread->stack_bottom),
                                          .is_detached = (thread->state & DETACHED) != 0};
    return 0;
}

int pthread_getattr_default_np(pthread_attr_t *attributes)
{
    *OF(attributes) = (struct Attributes){.stack_size = __faasm_default_stack(), .guard_size = PAGESIZE};
    return 0;
}

int pthread_setattr_default_np(const pthread_attr_t *attributes)
{
    if (OF(attributes)->stack != NULL)
        return EINVAL;
    __faasm_chosen_stack_size = OF(attributes)->stack_size;
    return 0;
}
