// See timers.h.
#include "timers.h"

#include <limits.h>
#include <stdlib.h>

#include "../interrupts.h"
#include "../snapshot.h"

#ifdef FAASM_OWN_THREADS
#include "../pthread/thread.h"

// Using a timer does not by itself make a program create threads.
#pragma weak pthread_create
#endif

// CPU time advances at an unknown rate, so it is read at this interval: the tick of Linux at 250 Hz.
#define CPU_TICK_NS 4000000
#define TIMER_THREAD_STACK (64 << 10)

static struct Timer *timers;
// The monotonic time at which the timers have to be examined next.
static _Atomic int64_t next_check = NO_LIMIT;
static atomic_int has_timer_thread;

static int counts_cpu_time(const struct Timer *timer)
{
    return timer->clock != CLOCK_REALTIME && timer->clock != CLOCK_MONOTONIC;
}

static int64_t now_of(const struct Timer *timer)
{
    return faasm_clock_ns(counts_cpu_time(timer) ? CLOCK_PROCESS_CPUTIME_ID : CLOCK_MONOTONIC);
}

static int64_t earlier(int64_t time, int64_t other) { return time == NO_LIMIT || other < time ? other : time; }

static int add_overruns(int overruns, int64_t more) { return more < INT_MAX - overruns ? overruns + (int)more : INT_MAX; }

static void fire(struct Timer *timer, int64_t now)
{
    const int64_t missed = timer->interval == 0 ? 0 : (now - timer->expiry) / timer->interval;
    timer->expiry = timer->interval == 0 ? 0 : timer->expiry + (missed + 1) * timer->interval;
    struct QueuedSignal *const signal = &timer->signal;
    if (timer->event.sigev_notify == SIGEV_THREAD) {
        signal->delivered_overrun = add_overruns(0, missed);
        timer->is_callback_due = 1;
        if (!has_timer_thread)
            faasm_own_signals()->flag = 1;
    } else if (timer->event.sigev_notify == SIGEV_SIGNAL && signal->is_queued) {
        signal->info.si_overrun = add_overruns(signal->info.si_overrun, missed + 1);
    } else if (timer->event.sigev_notify == SIGEV_SIGNAL) {
        signal->info.si_overrun = add_overruns(0, missed);
        faasm_post_timer_signal(timer->event.sigev_signo, signal->is_of_timer ? signal : NULL);
    }
}

// Fires the timers that are due, and updates next_check. Requires the lock.
static void examine_timers(void)
{
    const int64_t monotonic = faasm_monotonic_ns();
    int64_t next = NO_LIMIT;
    for (struct Timer *timer = timers; timer != NULL; timer = timer->next) {
        if (timer->expiry == 0)
            continue;
        const int64_t now = counts_cpu_time(timer) ? now_of(timer) : monotonic;
        if (now >= timer->expiry)
            fire(timer, now);
        if (timer->expiry != 0)
            next = earlier(next, counts_cpu_time(timer) ? monotonic + CPU_TICK_NS : timer->expiry);
    }
    next_check = next;
}

void faasm_expire_timers(void)
{
    const int64_t due = next_check;
    if (due == NO_LIMIT || faasm_monotonic_ns() < due)
        return;
    faasm_lock_signals();
    examine_timers();
    faasm_unlock_signals();
}

int64_t faasm_next_wanted_timer(void)
{
    if (next_check == NO_LIMIT || has_timer_thread)
        return NO_LIMIT;
    int64_t next = NO_LIMIT;
    faasm_lock_signals();
    for (const struct Timer *timer = timers; timer != NULL; timer = timer->next) {
        const struct sigevent *const event = &timer->event;
        // The only thread uses no CPU time while it waits.
        if (timer->expiry == 0 || counts_cpu_time(timer) || event->sigev_notify == SIGEV_NONE)
            continue;
        if (event->sigev_notify == SIGEV_THREAD || faasm_wants_signal(event->sigev_signo))
            next = earlier(next, timer->expiry);
    }
    faasm_unlock_signals();
    return next;
}

// Performs the notification of each timer whose callback is due.
static void notify_due_callbacks(void)
{
    for (;;) {
        struct sigevent event;
        pthread_attr_t attributes;
        faasm_lock_signals();
        struct Timer *timer = timers;
        while (timer != NULL && !timer->is_callback_due)
            timer = timer->next;
        // The timer may be deleted as soon as the lock is released.
        if (timer != NULL) {
            timer->is_callback_due = 0;
            event = timer->event;
            if (event.sigev_notify_attributes != NULL) {
                attributes = *event.sigev_notify_attributes;
                event.sigev_notify_attributes = &attributes;
            }
        }
        faasm_unlock_signals();
        if (timer == NULL)
            return;
        // As in glibc, an expiry is lost if its thread cannot be created.
        faasm_notify(&event, SI_TIMER);
    }
}

void faasm_run_timer_callbacks(void)
{
    static _Thread_local int is_running;
    if (has_timer_thread || is_running)
        return;
    is_running = 1;
    notify_due_callbacks();
    is_running = 0;
}

#ifdef FAASM_OWN_THREADS
// Counts the changes of timers; the timer thread waits on it.
static atomic_int changes;

static void *run_timer_thread(void *unused)
{
    (void)unused;
    for (;;) {
        const int seen = changes;
        faasm_expire_timers();
        // Another thread may expire a timer at any time, but not before the time that is read here.
        const int64_t due = next_check;
        notify_due_callbacks();
        const struct timespec time = time_from_ns(due);
        __faasm_wait_uninterruptibly(&changes, seen, (struct Deadline){CLOCK_MONOTONIC, due == NO_LIMIT ? NULL : &time});
    }
}

// If there can be no timer thread, each waiting thread wakes up for the timers instead.
static void start_timer_thread(void)
{
    if (pthread_create == NULL || atomic_exchange(&has_timer_thread, 1))
        return;
    const sigset_t mask = faasm_own_signals()->blocked;
    pthread_attr_t attributes;
    pthread_t thread;
    pthread_attr_init(&attributes);
    pthread_attr_setstacksize(&attributes, TIMER_THREAD_STACK);
    faasm_change_mask(~(sigset_t)0);
    if (pthread_create(&thread, &attributes, run_timer_thread, NULL) == 0)
        // It does not keep the program running after the other threads have exited.
        __faasm_threads--;
    else
        has_timer_thread = 0;
    faasm_change_mask(mask);
}

static void announce_change(void)
{
    changes++;
    wake(&changes, 1);
}

static void *run_callback(void *copy)
{
    const struct sigevent event = *(struct sigevent *)copy;
    free(copy);
    event.sigev_notify_function(event.sigev_value);
    return NULL;
}

static int start_callback(const struct sigevent *event)
{
    pthread_attr_t attributes;
    pthread_t thread;
    if (event->sigev_notify_attributes != NULL)
        attributes = *event->sigev_notify_attributes;
    else
        pthread_attr_init(&attributes);
    pthread_attr_setdetachstate(&attributes, PTHREAD_CREATE_DETACHED);
    struct sigevent *const copy = malloc(sizeof *copy);
    if (copy == NULL)
        return EAGAIN;
    *copy = *event;
    const int error = pthread_create(&thread, &attributes, run_callback, copy);
    if (error != 0)
        free(copy);
    return error;
}
#else
static void start_timer_thread(void) {}

static void announce_change(void) {}
#endif

int faasm_notify(const struct sigevent *event, int code)
{
    if (event->sigev_notify == SIGEV_SIGNAL)
        return faasm_send_signal(NULL, event->sigev_signo, code, event->sigev_value);
    if (event->sigev_notify != SIGEV_THREAD)
        return event->sigev_notify == SIGEV_NONE ? 0 : EINVAL;
#ifdef FAASM_OWN_THREADS
    if (pthread_create != NULL)
        return start_callback(event);
#endif
    event->sigev_notify_function(event->sigev_value);
    return 0;
}

// The link to a timer in the list, or the end of the list.
static struct Timer **find_timer(const struct Timer *timer)
{
    struct Timer **link = &timers;
    while (*link != NULL && *link != timer)
        link = &(*link)->next;
    return link;
}

void faasm_set_timer(struct Timer *timer, int flags, const struct itimerspec *value, struct itimerspec *old)
{
    const int64_t start = value == NULL ? 0 : time_to_ns(&value->it_value);
    if (start != 0)
        start_timer_thread();
    faasm_lock_signals();
    examine_timers();
    const int64_t delay = flags & TIMER_ABSTIME ? start - faasm_clock_ns(timer->clock) : start;
    const int64_t now = now_of(timer);
    const int64_t left = timer->expiry == 0 ? 0 : timer->expiry > now ? timer->expiry - now : 1;
    const struct itimerspec before = {time_from_ns(timer->interval), time_from_ns(left)};
    if (value != NULL) {
        // A time long ago may precede the start of the timer's clock, and 0 would disarm the timer.
        timer->expiry = start == 0 ? 0 : now + delay != 0 ? now + delay : 1;
        timer->interval = start == 0 ? 0 : time_to_ns(&value->it_interval);
        *find_timer(timer) = timer;
        examine_timers();
    }
    faasm_unlock_signals();
    if (old != NULL)
        *old = before;
    if (value != NULL)
        announce_change();
    faasm_poll_interrupts();
}

void faasm_remove_timer(struct Timer *timer)
{
    faasm_lock_signals();
    struct Timer **const link = find_timer(timer);
    if (*link != NULL)
        *link = timer->next;
    faasm_withdraw_timer_signal(&timer->signal);
    examine_timers();
    faasm_unlock_signals();
}

void faasm_prepare_timers(void)
{
    for (const struct Timer *timer = timers; timer != NULL; timer = timer->next)
        if (timer->expiry != 0 || timer->is_callback_due)
            faasm_reject_snapshot("a timer running (alarm, setitimer or timer_settime)");
}
