// What programs expect of time.h beyond the libc's: time zones, further clocks, and timers.
#ifndef FAASM_POSIX_TIME_H
#define FAASM_POSIX_TIME_H

#include_next <time.h>

#include <sys/types.h>
#include <bits/clocks.h>

#ifdef __cplusplus
extern "C" {
#endif

void tzset(void);
time_t timelocal(struct tm *fields);
extern long timezone;
extern int daylight;
extern char *tzname[2];
int clock_settime(clockid_t clock, const struct timespec *time);
int clock_getcpuclockid(pid_t pid, clockid_t *clock);

struct sigevent;
typedef void *timer_t;
int timer_create(clockid_t clock, struct sigevent *__restrict event, timer_t *__restrict timer);
int timer_delete(timer_t timer);
int timer_gettime(timer_t timer, struct itimerspec *value);
int timer_settime(timer_t timer, int flags, const struct itimerspec *__restrict value,
                  struct itimerspec *__restrict old);
int timer_getoverrun(timer_t timer);

#ifdef __cplusplus
}
#endif

#endif
