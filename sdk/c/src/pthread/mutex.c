// Mutexes and spin locks. A normal mutex is one atomic instruction to lock, and one to unlock.
#define _GNU_SOURCE
#include "locks.h"

// Of a robust mutex: whether what it protects can be used.
enum { CONSISTENT, ABANDONED, LOST };

struct Mutex {
    // First, as the initializers of pthread.h have it.
    unsigned kind;
    atomic_int word;
    // These only if it is not a normal one.
    atomic_int owner;
    int depth, health;
    struct Mutex *next_robust;
};
_Static_assert(sizeof(struct Mutex) <= sizeof(pthread_mutex_t), "a mutex fits");

// The robust mutexes that this thread holds.
static _Thread_local struct Mutex *robust;

static int has_ceiling(unsigned bits) { return (bits & PROTOCOL) >> __builtin_ctz(PROTOCOL) == PTHREAD_PRIO_PROTECT; }

int pthread_mutex_init(pthread_mutex_t *__restrict mutex, const pthread_mutexattr_t *__restrict attributes)
{
    const unsigned bits = attributes == NULL ? 0 : attributes->__attr;
    *(struct Mutex *)mutex = (struct Mutex){.kind = bits & (TYPE | ROBUST | (has_ceiling(bits) ? PROTOCOL | CEILING : 0))};
    return 0;
}

int pthread_mutex_destroy(pthread_mutex_t *mutex) { return ((struct Mutex *)mutex)->word == FREE ? 0 : EBUSY; }

// Notes who has just locked one that is not normal.
static int own(struct Mutex *mutex)
{
    if (mutex->health == LOST) {
        unlock(&mutex->word);
        return ENOTRECOVERABLE;
    }
    mutex->owner = __faasm_self->id;
    mutex->depth = 1;
    if (mutex->kind & ROBUST) {
        mutex->next_robust = robust;
        robust = mutex;
    }
    return mutex->health == ABANDONED ? EOWNERDEAD : 0;
}

// Without a deadline it only tries.
static int take(struct Mutex *mutex, const struct Deadline *until)
{
    if ((mutex->kind & TYPE) != PTHREAD_MUTEX_NORMAL && mutex->owner == __faasm_self->id) {
        if ((mutex->kind & TYPE) != PTHREAD_MUTEX_RECURSIVE)
            return until == NULL ? EBUSY : EDEADLK;
        if (mutex->depth == INT_MAX)
            return EAGAIN;
        mutex->depth++;
        return 0;
    }
    const int error = try_lock(&mutex->word) ? 0 : until == NULL ? EBUSY : __faasm_lock_slowly(&mutex->word, *until);
    return error != 0 || mutex->kind == 0 ? error : own(mutex);
}

int pthread_mutex_lock(pthread_mutex_t *given)
{
    static const struct Deadline never;
    struct Mutex *const mutex = (struct Mutex *)given;
    return mutex->kind == 0 && try_lock(&mutex->word) ? 0 : take(mutex, &never);
}

int pthread_mutex_trylock(pthread_mutex_t *mutex) { return take((struct Mutex *)mutex, NULL); }

int pthread_mutex_clocklock(pthread_mutex_t *__restrict mutex, clockid_t clock, const struct timespec *__restrict until)
{
    return is_wait_clock(clock) ? take((struct Mutex *)mutex, &(struct Deadline){clock, until}) : EINVAL;
}

int pthread_mutex_timedlock(pthread_mutex_t *__restrict mutex, const struct timespec *__restrict until)
{
    return pthread_mutex_clocklock(mutex, CLOCK_REALTIME, until);
}

int pthread_mutex_unlock(pthread_mutex_t *given)
{
    struct Mutex *const mutex = (struct Mutex *)given;
    if (mutex->kind != 0) {
        if (mutex->owner != __faasm_self->id)
            return EPERM;
        if (--mutex->depth > 0)
            return 0;
        if (mutex->kind & ROBUST) {
            struct Mutex **place = &robust;
            while (*place != mutex)
                place = &(*place)->next_robust;
            *place = mutex->next_robust;
            mutex->health = mutex->health == ABANDONED ? LOST : CONSISTENT;
        }
        mutex->owner = 0;
    }
    unlock(&mutex->word);
    return 0;
}

int pthread_mutex_consistent(pthread_mutex_t *given)
{
    struct Mutex *const mutex = (struct Mutex *)given;
    if (mutex->owner != __faasm_self->id || mutex->health != ABANDONED)
        return EINVAL;
    mutex->health = CONSISTENT;
    return 0;
}

int pthread_mutex_getprioceiling(const pthread_mutex_t *__restrict mutex, int *__restrict ceiling)
{
    const unsigned kind = ((const struct Mutex *)mutex)->kind;
    if (!has_ceiling(kind))
        return EINVAL;
    *ceiling = priority_ceiling(kind);
    return 0;
}

// All threads have the same priority, so the ceiling is only stored.
int pthread_mutex_setprioceiling(pthread_mutex_t *__restrict given, int ceiling, int *__restrict old)
{
    struct Mutex *const mutex = (struct Mutex *)given;
    if (!has_ceiling(mutex->kind) || ceiling < MIN_PRIORITY || ceiling > MAX_PRIORITY)
        return EINVAL;
    const int is_owner = mutex->owner == __faasm_self->id;
    const int error = is_owner || try_lock(&mutex->word) ? 0 : __faasm_lock_slowly(&mutex->word, NEVER);
    if (error != 0)
        return error;
    if (old != NULL)
        *old = priority_ceiling(mutex->kind);
    mutex->kind = (mutex->kind & ~(unsigned)CEILING) | (unsigned)ceiling << __builtin_ctz(CEILING);
    if (!is_owner)
        unlock(&mutex->word);
    return 0;
}

// At the end of a thread.
void __faasm_abandon_mutexes(void);

void __faasm_abandon_mutexes(void)
{
    for (struct Mutex *mutex; (mutex = robust) != NULL;) {
        robust = mutex->next_robust;
        mutex->health = ABANDONED;
        mutex->owner = 0;
        unlock(&mutex->word);
    }
}

// Its holder may have no turn: so a spin lock too sleeps when spinning did not help.
int pthread_spin_init(pthread_spinlock_t *word, int shared)
{
    (void)shared;
    *word = FREE;
    return 0;
}

int pthread_spin_destroy(pthread_spinlock_t *word) { return *word == FREE ? 0 : EBUSY; }

int pthread_spin_lock(pthread_spinlock_t *word)
{
    return try_lock((atomic_int *)word) ? 0 : __faasm_lock_slowly((atomic_int *)word, NEVER);
}

int pthread_spin_trylock(pthread_spinlock_t *word) { return try_lock((atomic_int *)word) ? 0 : EBUSY; }

int pthread_spin_unlock(pthread_spinlock_t *word)
{
    unlock((atomic_int *)word);
    return 0;
}
