// How threads wait: by WebAssembly's instructions for that, at which the host lets another thread run.
#include "../imports.h"
#include "../posix/clocks.h"
#include "../snapshot.h"
#include "thread.h"

// These exist only in programs that use signals, timers or pthread_cancel.
#pragma weak faasm_begin_wait
#pragma weak faasm_end_wait
#pragma weak faasm_run_handlers

// Two or three microseconds: about what it costs to sleep and be woken.
#define LOOKS 4000
// A lock that was lost to others so often after it became free is waited for asleep.
#define LOCK_TRIES 4
// A result of memory.atomic.wait32.
#define TIMED_OUT 2

// Like memory.atomic.wait32, but also returns when the thread is interrupted, and may then have consumed a wake-up.
FAASM_IMPORT("futex_wait") int host_futex_wait(atomic_int *word, int value, int64_t ns);

// Sets the nanoseconds until a deadline, or NO_LIMIT. Returns 0, ETIMEDOUT or EINVAL.
static int time_left(struct Deadline until, int64_t *left)
{
    *left = NO_LIMIT;
    if (until.time == NULL)
        return 0;
    if (until.time->tv_nsec < 0 || until.time->tv_nsec >= NS_PER_SECOND)
        return EINVAL;
    *left = time_to_ns(until.time) - faasm_clock_ns(__faasm_base_clock(until.clock));
    return *left > 0 ? 0 : ETIMEDOUT;
}

int __faasm_wait_uninterruptibly(atomic_int *word, int value, struct Deadline until)
{
    int64_t left;
    const int error = time_left(until, &left);
    // Whether the time is up its own clock says, when the caller comes again.
    if (error == 0)
        __builtin_wasm_memory_atomic_wait32((int *)word, value, left);
    return error;
}

static int is_to_end(void)
{
    // Either pthread_cancel sees that cancellation has been enabled, or this thread sees the request.
    atomic_thread_fence(memory_order_seq_cst);
    return __faasm_self->cancel_state == PTHREAD_CANCEL_ENABLE && __faasm_self->is_cancelled;
}

static int wait_interruptibly(atomic_int *word, int value, struct Deadline until, int is_cancellation_point)
{
    if (faasm_begin_wait == NULL)
        return __faasm_wait_uninterruptibly(word, value, until);
    if (is_cancellation_point && is_to_end())
        return ECANCELED;
    int64_t left;
    const int error = time_left(until, &left);
    if (error != 0)
        return error;
    faasm_begin_wait(0);
    if (!faasm_end_wait(host_futex_wait(word, value, left) != TIMED_OUT))
        return 0;
    // A handler may take long or never return, so another waiter gets the wake-up that this one may have taken.
    wake(word, 1);
    if (is_cancellation_point && is_to_end())
        return ECANCELED;
    // Linux restarts only a wait without a timeout.
    const enum HandlerOutcome outcome = faasm_run_handlers();
    return outcome == HANDLER_INTERRUPTS || (outcome == HANDLER_RESTARTS && until.time != NULL) ? EINTR : 0;
}

int __faasm_wait(atomic_int *word, int value, struct Deadline until)
{
    const int error = wait_interruptibly(word, value, until, 0);
    return error == EINTR ? 0 : error;
}

int __faasm_wait_cancellable(atomic_int *word, int value, struct Deadline until)
{
    return wait_interruptibly(word, value, until, 1);
}

int faasm_sleep_ns(int64_t ns)
{
    atomic_int unchanging = 0;
    // Who sleeps for no time wants to let others run.
    if (ns == 0) {
        faasm_yield();
        return 0;
    }
    if (faasm_begin_wait != NULL)
        return host_futex_wait(&unchanging, 0, ns) != TIMED_OUT;
    return __builtin_wasm_memory_atomic_wait32((int *)&unchanging, 0, ns) != TIMED_OUT;
}

// How many threads the call may run at once, or 0 until that is needed.
static atomic_int processors;

void faasm_prepare_spinning(void) { processors = 0; }

int __faasm_spin(atomic_int *word, int value)
{
    if (processors == 0)
        processors = host_thread_count();
    if (__faasm_threads > processors || __faasm_threads == 1)
        return 0;
    for (int look = 0; look < LOOKS; look++)
        if (*word != value)
            return 1;
    return 0;
}

static int lock_by(atomic_int *word, struct Deadline until, int (*wait)(atomic_int *, int, struct Deadline))
{
    for (int tries = 0; tries < LOCK_TRIES && *word != WANTED && __faasm_spin(word, HELD); tries++)
        if (try_lock(word))
            return 0;
    while (atomic_exchange(word, WANTED) != FREE) {
        const int error = wait(word, WANTED, until);
        if (error != 0)
            return error;
    }
    return 0;
}

int __faasm_lock_slowly(atomic_int *word, struct Deadline until) { return lock_by(word, until, __faasm_wait); }

void __faasm_lock_uninterruptibly(atomic_int *word) { lock_by(word, NEVER, __faasm_wait_uninterruptibly); }
