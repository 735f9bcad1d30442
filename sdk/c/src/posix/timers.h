// The timers behind alarm, setitimer and timer_create.
//
// A program that creates threads expires them on a thread of its own. In other programs the host interrupts the
// current wait when the next one is due. In both, reading a clock also expires the timers that are due.
#ifndef FAASM_SRC_POSIX_TIMERS_H
#define FAASM_SRC_POSIX_TIMERS_H

#include <pthread.h>

#include "signals.h"

// The signal lock protects all timers.
struct Timer {
    // The clock of absolute times. The timer itself runs on CLOCK_MONOTONIC or on the process's CPU time.
    clockid_t clock;
    struct sigevent event;
    // Nanoseconds. `expiry` is 0 while the timer is disarmed.
    int64_t expiry, interval;
    struct QueuedSignal signal;
    int is_callback_due;
    // The timers that have been set, and not removed.
    struct Timer *next;
};

// Arms or disarms a timer if `value` is not NULL, and stores its previous setting if `old` is not.
void faasm_set_timer(struct Timer *timer, int flags, const struct itimerspec *value, struct itimerspec *old);
// Disarms a timer that is about to be freed.
void faasm_remove_timer(struct Timer *timer);

// Sends the signals of the timers that are due. It runs no handlers.
void faasm_expire_timers(void);
// The monotonic time of the next expiry that the calling thread has to wake up for, or NO_LIMIT.
int64_t faasm_next_wanted_timer(void);
// Runs the due SIGEV_THREAD callbacks on the calling thread, if there is no timer thread.
void faasm_run_timer_callbacks(void);

#endif
