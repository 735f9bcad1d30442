// Semaphores without a name.
#define _GNU_SOURCE
#include <semaphore.h>

#include "locks.h"

// Beside the value: somebody may be asleep. So a post needs no look at the semaphore after it has changed that.
#define SLEEPERS INT_MIN

struct Semaphore {
    atomic_int word, waiters;
};
_Static_assert(sizeof(struct Semaphore) <= sizeof(sem_t), "a semaphore fits");

static int refuse(int error)
{
    errno = error;
    return -1;
}

int sem_init(sem_t *semaphore, int shared, unsigned value)
{
    (void)shared;
    if (value > SEM_VALUE_MAX)
        return refuse(EINVAL);
    *(struct Semaphore *)semaphore = (struct Semaphore){(int)value, 0};
    return 0;
}

int sem_destroy(sem_t *semaphore)
{
    (void)semaphore;
    return 0;
}

int sem_getvalue(sem_t *__restrict semaphore, int *__restrict value)
{
    *value = ((struct Semaphore *)semaphore)->word & SEM_VALUE_MAX;
    return 0;
}

int sem_post(sem_t *given)
{
    struct Semaphore *const semaphore = (struct Semaphore *)given;
    int word = semaphore->word, are_many;
    do {
        if ((word & SEM_VALUE_MAX) == SEM_VALUE_MAX)
            return refuse(EOVERFLOW);
        are_many = semaphore->waiters > 1;
    } while (!atomic_compare_exchange_weak(&semaphore->word, &word, are_many ? word + 1 : (word + 1) & ~SLEEPERS));
    // Where the bit is taken away, those that came meanwhile have to set it again.
    if (word & SLEEPERS)
        wake(&semaphore->word, are_many ? 1 : INT_MAX);
    return 0;
}

static int take(struct Semaphore *semaphore)
{
    int word = semaphore->word;
    while (word & SEM_VALUE_MAX)
        if (atomic_compare_exchange_weak(&semaphore->word, &word, word - 1))
            return 1;
    return 0;
}

int sem_trywait(sem_t *semaphore) { return take((struct Semaphore *)semaphore) ? 0 : refuse(EAGAIN); }

static int take_by(sem_t *given, struct Deadline until)
{
    struct Semaphore *const semaphore = (struct Semaphore *)given;
    if (!is_valid_deadline(until))
        return refuse(EINVAL);
    pthread_testcancel();
    if (take(semaphore) || (__faasm_spin(&semaphore->word, 0) && take(semaphore)))
        return 0;
    int error = 0;
    semaphore->waiters++;
    while (error == 0 && !take(semaphore)) {
        atomic_compare_exchange_strong(&semaphore->word, &(int){0}, SLEEPERS);
        error = __faasm_wait_cancellable(&semaphore->word, SLEEPERS, until);
    }
    semaphore->waiters--;
    if (error == 0)
        return 0;
    // A post may have woken this thread and no other.
    wake(&semaphore->word, 1);
    if (error == ECANCELED)
        pthread_exit(PTHREAD_CANCELED);
    return refuse(error);
}

int sem_timedwait(sem_t *__restrict semaphore, const struct timespec *__restrict until)
{
    return take_by(semaphore, (struct Deadline){CLOCK_REALTIME, until});
}

int sem_clockwait(sem_t *__restrict semaphore, clockid_t clock, const struct timespec *__restrict until)
{
    return take_by(semaphore, (struct Deadline){clock, until});
}

int sem_wait(sem_t *semaphore) { return take_by(semaphore, NEVER); }
