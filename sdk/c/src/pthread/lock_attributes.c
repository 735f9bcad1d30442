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
ATTRIBUTE(mutex, prioceiling, CEILING, 99)
ATTRIBUTE(mutex, pshared, SHARED, PTHREAD_PROCESS_SHARED)
ATTRIBUTE(cond, pshared, SHARED, PTHREAD_PROCESS_SHARED)
ATTRIBUTE(rwlock, pshared, SHARED, PTHREAD_PROCESS_SHARED)
ATTRIBUTE(barrier, pshared, SHARED, PTHREAD_PROCESS_SHARED)

int pthread_condattr_setclock(pthread_condattr_t *attributes, clockid_t clock)
{
    if (clock != CLOCK_REALTIME && clock != CLOCK_MONOTONIC)
        return EINVAL;
    return set(&attributes->__attr, MONOTONIC, clock == CLOCK_MONOTONIC);
}

int pthread_condattr_getclock(const pthread_condattr_t *__restrict attributes, clockid_t *__restrict clock)
{
    *clock = attributes->__attr & MONOTONIC ? CLOCK_MONOTONIC : CLOCK_REALTIME;
    return 0;
}
