// What is the same with one thread and with many: there is one process, and the node decides who runs where.
#define _GNU_SOURCE
#include <errno.h>
#include <pthread.h>

#pragma clang diagnostic ignored "-Wunused-parameter"
// Some libcs have these.
#define WEAK __attribute__((weak))

static int concurrency;

WEAK int pthread_setconcurrency(int level)
{
    if (level < 0)
        return EINVAL;
    concurrency = level;
    return 0;
}

WEAK int pthread_getconcurrency(void) { return concurrency; }

WEAK int pthread_attr_setaffinity_np(pthread_attr_t *attributes, size_t size, const cpu_set_t *set) { return 0; }

WEAK int pthread_setschedprio(pthread_t thread, int priority) { return priority == 0 ? 0 : EINVAL; }

WEAK int pthread_getschedparam(pthread_t thread, int *__restrict policy,
                               struct sched_param *__restrict how)
{
    *policy = sched_getscheduler(0);
    return sched_getparam(0, how);
}

WEAK int pthread_setschedparam(pthread_t thread, int policy, const struct sched_param *how)
{
    return sched_setscheduler(0, policy, how) == 0 ? 0 : errno;
}

WEAK int pthread_yield(void) { return sched_yield(); }

WEAK int pthread_setaffinity_np(pthread_t thread, size_t size, const cpu_set_t *set)
{
    return sched_setaffinity(0, size, set) == 0 ? 0 : errno;
}

WEAK int pthread_getaffinity_np(pthread_t thread, size_t size, cpu_set_t *set)
{
    return sched_getaffinity(0, size, set) == 0 ? 0 : errno;
}

// A thread can read only its own clock.
WEAK int pthread_getcpuclockid(pthread_t thread, clockid_t *clock)
{
    if (thread != pthread_self())
        return ENOENT;
    *clock = CLOCK_THREAD_CPUTIME_ID;
    return 0;
}
