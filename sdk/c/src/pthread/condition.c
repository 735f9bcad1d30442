// Conditions and barriers: queues of threads, each of which waits at a word on its own stack. One that was woken
// touches the queue no more, so the program may free that at once.
#define _GNU_SOURCE
#include <sched.h>

#include "../posix/clocks.h"
#include "locks.h"

// Bits of a waiter's state. CLAIMED: it is out of the queue, and about to be woken. LEAVING: it gave up first.
enum { ASLEEP = 1, CLAIMED = 2, WOKEN = 4, LEAVING = 8 };

struct Waiter {
    atomic_int state;
    struct Waiter *next, *previous;
};

struct Condition {
    atomic_int lock;
    struct Waiter *_Atomic first;
    struct Waiter *last;
    int is_monotonic;
};
_Static_assert(sizeof(struct Condition) <= sizeof(pthread_cond_t), "a condition fits");

struct Barrier {
    atomic_int lock;
    unsigned count, arrived;
    struct Waiter *waiters;
};
_Static_assert(sizeof(struct Barrier) <= sizeof(pthread_barrier_t), "a barrier fits");

// 0 once it is woken.
static int await_wake(struct Waiter *self, struct Deadline until, int (*wait)(atomic_int *, int, struct Deadline))
{
    for (int state; !((state = self->state) & WOKEN);) {
        if ((!(state & ASLEEP) && __faasm_spin(&self->state, state)) ||
            !atomic_compare_exchange_strong(&self->state, &state, state | ASLEEP))
            continue;
        const int error = wait(&self->state, state | ASLEEP, until);
        if (error != 0 && error != EINTR)
            return error;
    }
    return 0;
}

static void wake_all(struct Waiter *waiter)
{
    for (struct Waiter *next; waiter != NULL; waiter = next) {
        next = waiter->next;
        if (atomic_fetch_or(&waiter->state, WOKEN) & ASLEEP)
            wake(&waiter->state, 1);
    }
}

// Sets one of CLAIMED and LEAVING unless the other is set.
static int decide(struct Waiter *waiter, int bit)
{
    int state = waiter->state;
    while (!(state & (CLAIMED | LEAVING)))
        if (atomic_compare_exchange_weak(&waiter->state, &state, state | bit))
            return 1;
    return 0;
}

static void dequeue(struct Condition *condition, struct Waiter *waiter)
{
    if (waiter->previous != NULL)
        waiter->previous->next = waiter->next;
    else
        condition->first = waiter->next;
    *(waiter->next != NULL ? &waiter->next->previous : &condition->last) = waiter->previous;
}

static void enqueue(struct Condition *condition, struct Waiter *waiter)
{
    lock(&condition->lock);
    waiter->previous = condition->last;
    if (condition->last != NULL)
        condition->last->next = waiter;
    else
        condition->first = waiter;
    condition->last = waiter;
    unlock(&condition->lock);
}

// Whether it has left before a signal was meant for it; else it takes that.
static int give_up(struct Condition *condition, struct Waiter *self)
{
    if (!decide(self, LEAVING)) {
        await_wake(self, NEVER, __faasm_wait_uninterruptibly);
        return 0;
    }
    lock(&condition->lock);
    dequeue(condition, self);
    unlock(&condition->lock);
    return 1;
}

static int signal_some(struct Condition *condition, int count)
{
    if (condition->first == NULL)
        return 0;
    struct Waiter *claimed = NULL, **end = &claimed;
    lock(&condition->lock);
    for (struct Waiter *waiter = condition->first, *next; waiter != NULL && count > 0; waiter = next) {
        next = waiter->next;
        if (!decide(waiter, CLAIMED))
            continue;
        dequeue(condition, waiter);
        *end = waiter;
        end = &waiter->next;
        count--;
    }
    *end = NULL;
    unlock(&condition->lock);
    wake_all(claimed);
    return 0;
}

int pthread_cond_init(pthread_cond_t *__restrict condition, const pthread_condattr_t *__restrict attributes)
{
    *(struct Condition *)condition =
        (struct Condition){.is_monotonic = attributes != NULL && (attributes->__attr & MONOTONIC)};
    return 0;
}

// Waits for those that have given up, and are still in the queue.
int pthread_cond_destroy(pthread_cond_t *given)
{
    struct Condition *const condition = (struct Condition *)given;
    for (;; sched_yield()) {
        int waiting = 0, leaving = 0;
        lock(&condition->lock);
        for (const struct Waiter *waiter = condition->first; waiter != NULL; waiter = waiter->next)
            ++*(waiter->state & LEAVING ? &leaving : &waiting);
        unlock(&condition->lock);
        if (waiting > 0 || leaving == 0)
            return waiting > 0 ? EBUSY : 0;
    }
}

int pthread_cond_signal(pthread_cond_t *condition) { return signal_some((struct Condition *)condition, 1); }

int pthread_cond_broadcast(pthread_cond_t *condition) { return signal_some((struct Condition *)condition, INT_MAX); }

struct ConditionWait {
    struct Condition *condition;
    pthread_mutex_t *mutex;
    struct Waiter *waiter;
};

// Cleanup handlers expect to hold the mutex, so not even an asynchronous cancellation interrupts this.
static int relock(pthread_mutex_t *mutex)
{
    const int state = __faasm_self->cancel_state;
    __faasm_self->cancel_state = PTHREAD_CANCEL_DISABLE;
    const int error = pthread_mutex_lock(mutex);
    __faasm_self->cancel_state = state;
    return error;
}

// Runs if the thread exits from a signal handler during the wait.
static void abandon_condition(void *argument)
{
    const struct ConditionWait *const wait = argument;
    if (!give_up(wait->condition, wait->waiter))
        signal_some(wait->condition, 1);
    relock(wait->mutex);
}

int pthread_cond_clockwait(pthread_cond_t *__restrict given, pthread_mutex_t *__restrict mutex, clockid_t clock,
                           const struct timespec *__restrict until)
{
    struct Condition *const condition = (struct Condition *)given;
    struct Waiter self = {0};
    clock = __faasm_base_clock(clock);
    if (clock != CLOCK_REALTIME && clock != CLOCK_MONOTONIC)
        return EINVAL;
    if (until != NULL && (until->tv_nsec < 0 || until->tv_nsec >= NS_PER_SECOND))
        return EINVAL;
    pthread_testcancel();
    enqueue(condition, &self);
    int error = pthread_mutex_unlock(mutex);
    if (error != 0) {
        if (!give_up(condition, &self))
            signal_some(condition, 1);
        return error;
    }
    struct ConditionWait wait = {condition, mutex, &self};
    pthread_cleanup_push(abandon_condition, &wait);
    error = await_wake(&self, (struct Deadline){clock, until}, __faasm_wait_cancellable);
    pthread_cleanup_pop(0);
    // No signal is lost with a thread that was cancelled: that ends at its next cancellation point then.
    if (error != 0 && !give_up(condition, &self))
        error = 0;
    const int locked = relock(mutex);
    if (error == ECANCELED)
        pthread_exit(PTHREAD_CANCELED);
    return locked != 0 ? locked : error;
}

int pthread_cond_timedwait(pthread_cond_t *__restrict condition, pthread_mutex_t *__restrict mutex,
                           const struct timespec *__restrict until)
{
    const int is_monotonic = ((struct Condition *)condition)->is_monotonic;
    return pthread_cond_clockwait(condition, mutex, is_monotonic ? CLOCK_MONOTONIC : CLOCK_REALTIME, until);
}

int pthread_cond_wait(pthread_cond_t *__restrict condition, pthread_mutex_t *__restrict mutex)
{
    return pthread_cond_clockwait(condition, mutex, CLOCK_REALTIME, NULL);
}

int pthread_barrier_init(pthread_barrier_t *__restrict barrier, const pthread_barrierattr_t *__restrict attributes,
                         unsigned count)
{
    (void)attributes;
    if (count == 0)
        return EINVAL;
    *(struct Barrier *)barrier = (struct Barrier){.count = count};
    return 0;
}

int pthread_barrier_destroy(pthread_barrier_t *barrier) { return ((struct Barrier *)barrier)->arrived == 0 ? 0 : EBUSY; }

struct BarrierWait {
    struct Barrier *barrier;
    struct Waiter *waiter;
};

// Runs if the thread is cancelled asynchronously, or exits from a signal handler, during the wait.
static void abandon_barrier(void *argument)
{
    const struct BarrierWait *const wait = argument;
    struct Barrier *const barrier = wait->barrier;
    if (wait->waiter->state & WOKEN)
        return;
    lock(&barrier->lock);
    struct Waiter **link = &barrier->waiters;
    while (*link != NULL && *link != wait->waiter)
        link = &(*link)->next;
    const int is_queued = *link != NULL;
    if (is_queued) {
        *link = wait->waiter->next;
        barrier->arrived--;
    }
    unlock(&barrier->lock);
    if (!is_queued)
        await_wake(wait->waiter, NEVER, __faasm_wait_uninterruptibly);
}

int pthread_barrier_wait(pthread_barrier_t *given)
{
    struct Barrier *const barrier = (struct Barrier *)given;
    lock(&barrier->lock);
    struct Waiter self = {.next = barrier->waiters};
    const int is_last = ++barrier->arrived == barrier->count;
    barrier->waiters = is_last ? NULL : &self;
    if (is_last)
        barrier->arrived = 0;
    unlock(&barrier->lock);
    if (is_last) {
        wake_all(self.next);
        return PTHREAD_BARRIER_SERIAL_THREAD;
    }
    struct BarrierWait wait = {barrier, &self};
    int error;
    pthread_cleanup_push(abandon_barrier, &wait);
    error = await_wake(&self, NEVER, __faasm_wait);
    pthread_cleanup_pop(error != 0);
    return error;
}
