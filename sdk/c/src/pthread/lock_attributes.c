// The attributes of mutexes, conditions, locks for readers and writers, and barriers: bits of one word each. There is
// one process and no priorities, so what is set about those is only kept.
#include "locks.h"

#define BEGINS_AND_ENDS(kind)                                                                     \
    int pthread_##kind##attr_init(pthread_##kind##attr_t *attributes)                             \
    {                                                                                             \
        *attributes = (pthread_##kind##attr_t){0};                                                \
        return 0;                                                                                 \
    }                                                                                             \
    int pthread_##kind##attr_destroy(pthread_##kind##attr_t *attributes)                          \
    {                                                                                             \
        (void)attributes;                                                                         \
        return 0;                                                                                 \
    }

// One whose values are from 0 to `most`, in these bits.
#define ATTRIBUTE(kind, name, bits, most)                                                         \
    int pthread_##kind##attr_set##name(pthread_##kind##attr_t *attributes, int value)             \
    {                                                                                             \
        return value >= 0 && value <= (most) ? set((unsigned *)attributes, bits, value) : EINVAL; \
    }                                                                                             \
    int pthread_##kind##attr_get##name(const pthread_##kind##attr_t *attributes, int *value)      \
    {                                                                                             \
        *value = (int)((*(const unsigned *)attributes & (bits)) >> __builtin_ctz(bits));          \
        return 0;                                                                                 \
    }

static int set(unsigned *word, unsigned bits, int value)
{
    *word = (*word & ~bits) | (unsigned)value << __builtin_ctz(bits);
    return 0;
}

BEGINS_AND_ENDS(mutex)
BEGINS_AND_ENDS(cond)
BEGINS_AND_ENDS(rwlock)
BEGINS_AND_ENDS(barrier)
ATTRIBUTE(mutex, type, TYPE, PTHREAD_MUTEX_ERRORCHECK)
ATTRIBUTE(mutex, robust, ROBUST, PTHREAD_MUTEX_ROBUST)
ATTRIBUTE(mutex, protocol, PROTOCOL, PTHREAD_PRIO_PROTECT)
ATTRIBUTE(mutex, pshared, SHARED, PTHREAD_PROCESS_SHARED)
ATTRIBUTE(cond, pshared, SHARED, PTHREAD_PROCESS_SHARED)
ATTRIBUTE(rwlock, pshared, SHARED, PTHREAD_PROCESS_SHARED)
ATTRIBUTE(barrier, pshared, SHARED, PTHREAD_PROCESS_SHARED)

int pthread_condattr_setclock(pthread_condattr_t *attributes, clockid_t clock)
{
    if (!is_wait_clock(clock))
        return EINVAL;
    return set(&attributes->__attr, MONOTONIC, __faasm_base_clock(clock) == CLOCK_MONOTONIC);
}

int pthread_condattr_getclock(const pthread_condattr_t *__restrict attributes, clockid_t *__restrict clock)
{
    *clock = attributes->__attr & MONOTONIC ? CLOCK_MONOTONIC : CLOCK_REALTIME;
    return 0;
}

int pthread_mutexattr_setprioceiling(pthread_mutexattr_t *attributes, int ceiling)
{
    return ceiling >= MIN_PRIORITY && ceiling <= MAX_PRIORITY ? set(&attributes->__attr, CEILING, ceiling) : EINVAL;
}

int pthread_mutexattr_getprioceiling(const pthread_mutexattr_t *__restrict attributes, int *__restrict ceiling)
{
    *ceiling = priority_ceiling(attributes->__attr);
    return 0;
}

int pthread_rwlockattr_setkind_np(pthread_rwlockattr_t *attributes, int kind)
{
    if (kind < PTHREAD_RWLOCK_PREFER_READER_NP || kind > PTHREAD_RWLOCK_PREFER_WRITER_NONRECURSIVE_NP)
        return EINVAL;
    attributes->__attr[1] = (unsigned)kind;
    return 0;
}

int pthread_rwlockattr_getkind_np(const pthread_rwlockattr_t *__restrict attributes, int *__restrict kind)
{
    *kind = (int)attributes->__attr[1];
    return 0;
}
