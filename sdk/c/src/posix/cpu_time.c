// The CPU time of the program, which excludes its waits, and the functions that would set a clock.
#include <sys/times.h>
#include <unistd.h>

#include "clocks.h"
#include "errors.h"

#define NANOSECONDS 1000000000
// sysconf(_SC_CLK_TCK).
#define TICKS_PER_SECOND 100

static clock_t read_clock(clockid_t id, long units_per_second)
{
    struct timespec time;
    if (clock_gettime(id, &time) != 0)
        return -1;
    return time.tv_sec * units_per_second + time.tv_nsec / (NANOSECONDS / units_per_second);
}

clock_t clock(void) { return read_clock(CLOCK_PROCESS_CPUTIME_ID, CLOCKS_PER_SEC); }

// Code that was compiled with the libc's CLOCKS_PER_SEC calls these two names, and expects nanoseconds.
clock_t __clock(void) { return read_clock(CLOCK_PROCESS_CPUTIME_ID, NANOSECONDS); }

__attribute__((weak)) clock_t libc_clock(void) __asm__("clock");
clock_t libc_clock(void) { return __clock(); }

// All time counts as user time.
clock_t times(struct tms *usage)
{
    if (usage != NULL)
        *usage = (struct tms){.tms_utime = read_clock(CLOCK_PROCESS_CPUTIME_ID, TICKS_PER_SECOND)};
    return read_clock(CLOCK_MONOTONIC, TICKS_PER_SECOND);
}

int clock_getcpuclockid(pid_t pid, clockid_t *id)
{
    if (pid != 0 && pid != getpid())
        return pid == getppid() ? EPERM : ESRCH;
    *id = CLOCK_PROCESS_CPUTIME_ID;
    return 0;
}

int clock_settime(clockid_t id, const struct timespec *time)
{
    const int is_valid = id == CLOCK_REALTIME && time->tv_sec >= 0 && time->tv_nsec >= 0 && time->tv_nsec < NANOSECONDS;
    return fail_with(is_valid ? EPERM : EINVAL);
}
