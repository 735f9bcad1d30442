// Read-write locks. As with glibc, a reader does not wait for waiting writers, so it can lock again what it holds,
// unless the lock is of the kind PTHREAD_RWLOCK_PREFER_WRITER_NONRECURSIVE_NP.
#define _GNU_SOURCE
#include "locks.h"

// Below these bits, the word counts readers.
enum { WRITTEN = 1 << 29, SLEEPERS = 1 << 30, MOST_READERS = WRITTEN - 1 };

struct Rwlock {
    atomic_int word, writer;
    // Third, as the initializers of pthread.h have it.
    int kind;
    // Counted only if writers are preferred.
    atomic_int writers;
};
_Static_assert(sizeof(struct Rwlock) <= sizeof(pthread_rwlock_t), "a lock fits");

// `share` is 1 or WRITTEN. Without a deadline it only tries.
static int acquire(struct Rwlock *rwlock, int share, const struct Deadline *until)
{
    const int in_the_way = share == WRITTEN ? WRITTEN | MOST_READERS : WRITTEN;
    for (int spins = 1;;) {
        int word = rwlock->word;
        if (!(word & in_the_way)) {
            if ((word & MOST_READERS) == MOST_READERS)
                return EAGAIN;
            if (atomic_compare_exchange_weak(&rwlock->word, &word, word + share))
                break;
            continue;
        }
        if (until == NULL)
            return EBUSY;
        if (rwlock->writer == __faasm_self->id)
            return EDEADLK;
        const int has_changed = spins && __faasm_spin(&rwlock->word, word);
        spins = 0;
        if (has_changed || !atomic_compare_exchange_strong(&rwlock->word, &word, word | SLEEPERS))
            continue;
        const int error = __faasm_wait(&rwlock->word, word | SLEEPERS, *until);
        if (error != 0)
            return error;
    }
    if (share == WRITTEN)
        rwlock->writer = __faasm_self->id;
    return 0;
}

static void remove_writer(void *argument)
{
    struct Rwlock *const rwlock = argument;
    if (--rwlock->writers == 0)
        wake(&rwlock->writers, INT_MAX);
}

static int take(pthread_rwlock_t *given, int share, const struct Deadline *until)
{
    struct Rwlock *const rwlock = (struct Rwlock *)given;
    if (until != NULL && !is_valid_deadline(*until))
        return EINVAL;
    if (rwlock->kind != PTHREAD_RWLOCK_PREFER_WRITER_NONRECURSIVE_NP || rwlock->writer == __faasm_self->id)
        return acquire(rwlock, share, until);
    int error = 0;
    if (share == WRITTEN) {
        rwlock->writers++;
        pthread_cleanup_push(remove_writer, rwlock);
        error = acquire(rwlock, share, until);
        pthread_cleanup_pop(1);
        return error;
    }
    for (int writers; error == 0 && (writers = rwlock->writers) != 0;)
        error = until == NULL ? EBUSY : __faasm_wait(&rwlock->writers, writers, *until);
    return error != 0 ? error : acquire(rwlock, share, until);
}

#define LOCKS(how, share)                                                                                    \
    int pthread_rwlock_##how##lock(pthread_rwlock_t *rwlock) { return take(rwlock, share, &NEVER); }         \
    int pthread_rwlock_try##how##lock(pthread_rwlock_t *rwlock) { return take(rwlock, share, NULL); }        \
    int pthread_rwlock_clock##how##lock(pthread_rwlock_t *rwlock, clockid_t clock, const struct timespec *until) \
    {                                                                                                        \
        return take(rwlock, share, &(struct Deadline){clock, until});                                        \
    }                                                                                                        \
    int pthread_rwlock_timed##how##lock(pthread_rwlock_t *rwlock, const struct timespec *until)              \
    {                                                                                                        \
        return pthread_rwlock_clock##how##lock(rwlock, CLOCK_REALTIME, until);                               \
    }
LOCKS(rd, 1)
LOCKS(wr, WRITTEN)

int pthread_rwlock_unlock(pthread_rwlock_t *given)
{
    struct Rwlock *const rwlock = (struct Rwlock *)given;
    int word = rwlock->word, next;
    if ((word & ~SLEEPERS) == 0)
        return EPERM;
    if (word & WRITTEN)
        rwlock->writer = 0;
    do
        next = (word & MOST_READERS) > 1 ? word - 1 : 0;
    while (!atomic_compare_exchange_weak(&rwlock->word, &word, next));
    if (next == 0 && (word & SLEEPERS))
        wake(&rwlock->word, INT_MAX);
    return 0;
}

int pthread_rwlock_init(pthread_rwlock_t *__restrict rwlock, const pthread_rwlockattr_t *__restrict attributes)
{
    *(struct Rwlock *)rwlock = (struct Rwlock){.kind = attributes != NULL ? (int)attributes->__attr[1] : 0};
    return 0;
}

// As with glibc, this succeeds even if the lock is held, for example by a thread that has exited.
int pthread_rwlock_destroy(pthread_rwlock_t *rwlock)
{
    (void)rwlock;
    return 0;
}
