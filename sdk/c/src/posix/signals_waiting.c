// What a thread does before and after an interruptible wait, and the functions that wait for a signal.
#include "../imports.h"
#include "../interrupts.h"
#include "../snapshot.h"
#include "signals.h"
#include "timers.h"

#ifdef FAASM_OWN_THREADS
#include "../pthread/thread.h"
#endif

#pragma weak faasm_expire_timers
#pragma weak faasm_next_wanted_timer

// The thread's waits fail with EINTR after this time; a negative one clears that deadline.
FAASM_IMPORT("interrupt_after") void host_interrupt_after(int64_t ns);
// They also fail while this word is not zero. Whoever sets it must wake its waiters.
FAASM_IMPORT("interrupt_on") void host_interrupt_on(atomic_int *flag);

// The deadline that the host has for this thread, as a monotonic time.
static _Thread_local int64_t host_deadline = NO_LIMIT;
enum { OUTDATED = -2 };
// Whether the current wait has a mask of its own, as in ppoll.
static _Thread_local int has_wait_mask;
#ifdef FAASM_OWN_THREADS
// Whether the host knows the thread's interrupt flag.
static _Thread_local int is_watched;
#endif

// The host forgets the deadline and the flag with the initialization.
void faasm_prepare_waits(void)
{
    host_deadline = NO_LIMIT;
#ifdef FAASM_OWN_THREADS
    is_watched = 0;
#endif
}

int64_t faasm_wake_time(void)
{
#ifndef FAASM_OWN_THREADS
    // The host cannot watch the flag in a memory that is not shared.
    if (faasm_own_signals()->flag)
        return 0;
#endif
    return faasm_next_wanted_timer != NULL ? faasm_next_wanted_timer() : NO_LIMIT;
}

void faasm_begin_wait(int is_cancellation_point)
{
    struct ThreadSignals *const self = faasm_own_signals();
    self->is_waiting = 1;
    if (_faasm_sent_signals != 0)
        faasm_post_sent_signals();
#ifdef FAASM_OWN_THREADS
    if (!is_watched)
        host_interrupt_on(&self->flag);
    is_watched = 1;
    if (is_cancellation_point || __faasm_self->cancel_type == PTHREAD_CANCEL_ASYNCHRONOUS)
        pthread_testcancel();
#else
    (void)is_cancellation_point;
#endif
    const int64_t deadline = faasm_wake_time();
    if (deadline == host_deadline)
        return;
    host_deadline = deadline;
    const int64_t left = deadline - faasm_monotonic_ns();
    host_interrupt_after(deadline == NO_LIMIT ? NO_LIMIT : left > 0 ? left : 0);
}

static int needs_attention(void)
{
    if (_faasm_sent_signals != 0)
        faasm_post_sent_signals();
    if (faasm_expire_timers != NULL)
        faasm_expire_timers();
    return faasm_own_signals()->flag;
}

int faasm_end_wait(int was_interrupted)
{
    faasm_own_signals()->is_waiting = 0;
    // The host's clock may be ahead of the program's, and then the deadline has to be set again.
    if (was_interrupted && host_deadline != NO_LIMIT)
        host_deadline = OUTDATED;
    // If ppoll succeeds, the signals that only its mask unblocks stay pending.
    if (!needs_attention() || (has_wait_mask && !was_interrupted))
        return 0;
    // A handler may leave the wait by longjmp.
    has_wait_mask = 0;
    return 1;
}

void faasm_stop_waiting(void)
{
    faasm_own_signals()->is_waiting = has_wait_mask = 0;
    faasm_lock_signals();
    faasm_stop_awaiting();
    faasm_unlock_signals();
}

void faasm_poll_interrupts(void)
{
    if (needs_attention() && !has_wait_mask)
        faasm_run_handlers();
}

// The host calls this from an MPI function, when it has sent a signal.
void _faasm_run_signals(void) { faasm_poll_interrupts(); }

void faasm_set_wait_mask(const sigset_t *mask, sigset_t *saved)
{
    if (saved != NULL)
        *saved = faasm_own_signals()->blocked;
    has_wait_mask = saved != NULL;
    faasm_change_mask(*mask);
    faasm_poll_interrupts();
}

int sigsuspend(const sigset_t *set)
{
    sigset_t saved;
    faasm_set_wait_mask(set, &saved);
    do {
        faasm_begin_blocking();
        faasm_sleep_ns(NO_LIMIT);
    } while (faasm_end_blocking(1, -1, FAASM_NO_RESTART));
    faasm_set_wait_mask(&saved, NULL);
    return errno_result(EINTR);
}

// Takes a pending signal of the set. If there is none, it makes the set's signals interrupt the next wait.
static int take_or_await(sigset_t set, siginfo_t *info)
{
    faasm_lock_signals();
    const int number = faasm_take_signal(set, info);
    if (number == 0)
        faasm_own_signals()->awaited = set;
    faasm_unlock_signals();
    return number;
}

static int take_awaited(sigset_t set, siginfo_t *info)
{
    faasm_lock_signals();
    const int number = faasm_take_signal(set, info);
    faasm_stop_awaiting();
    faasm_unlock_signals();
    return number;
}

int sigtimedwait(const sigset_t *__restrict set, siginfo_t *__restrict info, const struct timespec *__restrict timeout)
{
    if (timeout != NULL && !is_valid_time(timeout))
        return errno_result(EINVAL);
    const sigset_t wanted = *set & ~(signal_bit(SIGKILL) | signal_bit(SIGSTOP));
    const int64_t end = timeout == NULL ? NO_LIMIT : faasm_monotonic_ns() + time_to_ns(timeout);
    siginfo_t taken;
    int number;
#ifdef FAASM_OWN_THREADS
    pthread_testcancel();
#endif
    needs_attention();
    while ((number = take_or_await(wanted, &taken)) == 0) {
        const int64_t left = end - faasm_monotonic_ns();
        faasm_begin_wait(1);
        const int was_interrupted = faasm_sleep_ns(end == NO_LIMIT ? NO_LIMIT : left > 0 ? left : 0);
        const int may_have_handlers = faasm_end_wait(was_interrupted);
        if ((number = take_awaited(wanted, &taken)) != 0)
            break;
        if (may_have_handlers && faasm_run_handlers() != NO_HANDLER)
            return errno_result(EINTR);
        if (!was_interrupted && end != NO_LIMIT)
            return errno_result(EAGAIN);
    }
    // As in glibc, which hides that raise is a signal to a thread.
    if (taken.si_code == SI_TKILL)
        taken.si_code = SI_USER;
    if (info != NULL)
        *info = taken;
    faasm_poll_interrupts();
    return number;
}
