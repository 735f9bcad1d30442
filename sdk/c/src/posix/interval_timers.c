// alarm, ualarm, getitimer and setitimer.
#include <sys/time.h>
#include <unistd.h>

#include "timers.h"

#define US_PER_SECOND 1000000

// The host does not distinguish user time from system time.
static struct Timer timers[] = {
    [ITIMER_REAL] = {.clock = CLOCK_MONOTONIC, .event.sigev_signo = SIGALRM},
    [ITIMER_VIRTUAL] = {.clock = CLOCK_PROCESS_CPUTIME_ID, .event.sigev_signo = SIGVTALRM},
    [ITIMER_PROF] = {.clock = CLOCK_PROCESS_CPUTIME_ID, .event.sigev_signo = SIGPROF},
};

static int is_valid(struct timeval time) { return time.tv_sec >= 0 && time.tv_usec >= 0 && time.tv_usec < US_PER_SECOND; }

static struct timespec to_timespec(struct timeval time) { return (struct timespec){time.tv_sec, (long)time.tv_usec * 1000}; }

// Rounds up, so that an armed timer never reads as zero.
static struct timeval to_timeval(struct timespec time)
{
    const int64_t us = (time_to_ns(&time) + 999) / 1000;
    return (struct timeval){us / US_PER_SECOND, us % US_PER_SECOND};
}

static int exchange(int which, const struct itimerspec *value, struct itimerval *old)
{
    struct itimerspec before;
    if (which < ITIMER_REAL || which > ITIMER_PROF)
        return errno_result(EINVAL);
    faasm_set_timer(&timers[which], 0, value, &before);
    if (old != NULL)
        *old = (struct itimerval){to_timeval(before.it_interval), to_timeval(before.it_value)};
    return 0;
}

int getitimer(int which, struct itimerval *value) { return exchange(which, NULL, value); }

int setitimer(int which, const struct itimerval *__restrict value, struct itimerval *__restrict old)
{
    // Linux takes NULL as a request to disarm the timer.
    const struct itimerval wanted = value != NULL ? *value : (struct itimerval){0};
    if (!is_valid(wanted.it_interval) || !is_valid(wanted.it_value))
        return errno_result(EINVAL);
    return exchange(which, &(struct itimerspec){to_timespec(wanted.it_interval), to_timespec(wanted.it_value)}, old);
}

unsigned alarm(unsigned seconds)
{
    struct itimerval old;
    setitimer(ITIMER_REAL, &(struct itimerval){.it_value.tv_sec = seconds}, &old);
    const struct timeval left = old.it_value;
    return (unsigned)left.tv_sec + (left.tv_usec >= US_PER_SECOND / 2 || (left.tv_sec == 0 && left.tv_usec > 0));
}

unsigned ualarm(unsigned microseconds, unsigned interval)
{
    struct itimerval old;
    if (setitimer(ITIMER_REAL, &(struct itimerval){{0, interval}, {0, microseconds}}, &old) != 0)
        return (unsigned)-1;
    return (unsigned)(old.it_value.tv_sec * US_PER_SECOND + old.it_value.tv_usec);
}
