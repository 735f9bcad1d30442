// What the files about signals, timers and interruptible waits share. ../interrupts.h gives the overview.
#ifndef FAASM_SRC_POSIX_SIGNALS_H
#define FAASM_SRC_POSIX_SIGNALS_H

#include <errno.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdint.h>
#include <time.h>

#define NS_PER_SECOND 1000000000
// Longer times (146 years) are shortened to this, so that the sum of two does not overflow.
#define LONGEST_NS (INT64_MAX / 2)
// As a deadline or a timeout: none.
#define NO_LIMIT (-1)

static inline int is_valid_time(const struct timespec *time)
{
    return time->tv_sec >= 0 && time->tv_nsec >= 0 && time->tv_nsec < NS_PER_SECOND;
}

static inline int64_t time_to_ns(const struct timespec *time)
{
    if (time->tv_sec < 0)
        return 0;
    return time->tv_sec >= LONGEST_NS / NS_PER_SECOND ? LONGEST_NS : time->tv_sec * NS_PER_SECOND + time->tv_nsec;
}

static inline struct timespec time_from_ns(int64_t ns)
{
    return (struct timespec){ns / NS_PER_SECOND, (long)(ns % NS_PER_SECOND)};
}

static inline sigset_t signal_bit(int number) { return (sigset_t)1 << (number - 1); }

// Whether programs may use this number. glibc reserves 32 and 33.
static inline int is_signal(int number)
{
    return (number >= 1 && number <= SIGSYS) || (number >= SIGRTMIN && number <= SIGRTMAX);
}

// Turns an error number, or 0, into the result of a function that sets errno.
static inline int errno_result(int error)
{
    if (error == 0)
        return 0;
    errno = error;
    return -1;
}

struct QueuedSignal {
    struct QueuedSignal *next;
    siginfo_t info;
    // A POSIX timer contains its entry, so it has at most one pending signal. Other entries are allocated.
    char is_of_timer, is_queued;
    int delivered_overrun;
};

// A signal can be in the set without an entry in the queue, if there was no memory for one.
struct PendingSignals {
    sigset_t set;
    struct QueuedSignal *queue;
};

struct ThreadSignals {
    // Not zero while the thread may have a handler to run or a cancellation to act on. The host watches it.
    atomic_int flag;
    atomic_int is_waiting;
    // The signal lock protects these. Only the thread itself changes the two sets, so it may read them without it.
    sigset_t blocked, awaited;
    struct PendingSignals pending;
    struct ThreadSignals *next;
    enum { THREAD_UNLISTED, THREAD_LISTED, THREAD_EXITED } listing;
};

enum HandlerOutcome { NO_HANDLER, HANDLER_RESTARTS, HANDLER_INTERRUPTS };

// ../interrupts.c

// Reads a clock that __faasm_base_clock has returned. It never runs a handler.
int64_t faasm_clock_ns(clockid_t clock);
// Sleeps for this time or without limit, and returns whether the host interrupted that. It never runs a handler.
int faasm_sleep_ns(int64_t ns);
// Like sched_yield, but it never runs a handler.
void faasm_yield(void);
_Noreturn void faasm_exit_by_signal(int number, const char *message);

// signals_waiting.c

// Makes the thread's next host call interruptible.
void faasm_begin_wait(int is_cancellation_point);
// Follows that call. Returns whether faasm_run_handlers should be called.
int faasm_end_wait(int was_interrupted);
// Undoes the preparations for a wait that the thread leaves because it is cancelled.
void faasm_stop_waiting(void);
// Expires timers and runs handlers. It only reads three words if no timer is armed and no signal is pending.
void faasm_poll_interrupts(void);
// Replaces the mask for a wait and stores the previous one, or restores the mask if `saved` is NULL.
void faasm_set_wait_mask(const sigset_t *mask, sigset_t *saved);
// The monotonic time at which the thread must wake up to expire a timer, or NO_LIMIT.
int64_t faasm_wake_time(void);

// signals.c

// One lock protects signals and timers. It is not recursive, and its holder makes no call that could run a handler.
void faasm_lock_signals(void);
void faasm_unlock_signals(void);
// The calling thread's state.
struct ThreadSignals *faasm_own_signals(void);
// Runs the handlers of the thread's unblocked pending signals, and acts on an asynchronous cancellation. The first
// handler decides the outcome. Preserves errno.
enum HandlerOutcome faasm_run_handlers(void);
// Sends a signal to a thread, or to the process if that is NULL. Returns 0, EINVAL or EAGAIN.
int faasm_send_signal(struct ThreadSignals *thread, int number, int code, union sigval value);
int faasm_signal_self(int number, int code);
// The signals that the host has sent, and the function that makes them pending. It runs no handler.
extern atomic_uint _faasm_sent_signals;
void faasm_post_sent_signals(void);
// Changes the mask, without running handlers.
void faasm_change_mask(sigset_t mask);

// These require the lock.
// Makes a timer's signal pending for the process. `entry` is NULL for alarm and setitimer.
void faasm_post_timer_signal(int number, struct QueuedSignal *entry);
void faasm_withdraw_timer_signal(struct QueuedSignal *entry);
// Whether the calling thread would handle or accept this signal now.
int faasm_wants_signal(int number);
// Removes one of these signals from those pending for the calling thread, and returns its number, or 0.
int faasm_take_signal(sigset_t set, siginfo_t *info);
// Clears the calling thread's `awaited` set.
void faasm_stop_awaiting(void);
void faasm_list_thread(struct ThreadSignals *thread, sigset_t mask);
void faasm_unlist_thread(struct ThreadSignals *thread);

// The stack that sigaltstack has set. Its flags are SS_ONSTACK while a handler with SA_ONSTACK runs.
extern _Thread_local stack_t faasm_alternate_stack;

// Performs a notification, with `code` as its si_code. Returns 0 or an error number. (timers.c)
int faasm_notify(const struct sigevent *event, int code);

#endif
