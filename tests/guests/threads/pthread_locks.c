// Locks, conditions, barriers and semaphores under stress, and what a race detector takes for correct. Threads yield
// while they hold a lock, so that they meet there on one processor too.
#define _GNU_SOURCE
#include <errno.h>
#include <sched.h>
#include <semaphore.h>
#include <stdatomic.h>
#include <threads.h>

#include "pthread_check.h"

#define ROUNDS 20000
#define TURNS 500

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER, recursive = PTHREAD_RECURSIVE_MUTEX_INITIALIZER_NP,
                       checked = PTHREAD_ERRORCHECK_MUTEX_INITIALIZER_NP;
static pthread_rwlock_t rwlock = PTHREAD_RWLOCK_INITIALIZER;
static pthread_spinlock_t spin;
static sem_t single;
static mtx_t of_c11;
static volatile int counts[7], copy;

static void count(int which, int round)
{
    const int before = counts[which];
    if (round % 200 == 0)
        sched_yield();
    counts[which] = before + 1;
}

#define UNDER(lock, unlock, object, what)                                                         \
    do {                                                                                          \
        CHECK(lock(&object) == 0);                                                                \
        what;                                                                                     \
        CHECK(unlock(&object) == 0);                                                              \
    } while (0)

static void *contend(void *unused)
{
    for (int round = 0; round < ROUNDS; round++) {
        UNDER(pthread_mutex_lock, pthread_mutex_unlock, mutex, count(0, round));
        UNDER(pthread_mutex_lock, pthread_mutex_unlock, checked, count(1, round));
        UNDER(pthread_mutex_lock, pthread_mutex_unlock, recursive,
              UNDER(pthread_mutex_trylock, pthread_mutex_unlock, recursive, count(2, round)));
        UNDER(pthread_spin_lock, pthread_spin_unlock, spin, count(3, round));
        UNDER(sem_wait, sem_post, single, count(4, round));
        UNDER(mtx_lock, mtx_unlock, of_c11, count(5, round));
        UNDER(pthread_rwlock_wrlock, pthread_rwlock_unlock, rwlock, (copy++, count(6, round)));
        UNDER(pthread_rwlock_rdlock, pthread_rwlock_unlock, rwlock, CHECK(copy == counts[6]));
    }
    return unused;
}

static void exclusion(void)
{
    CHECK(pthread_spin_init(&spin, 0) == 0 && sem_init(&single, 0, 1) == 0 && mtx_init(&of_c11, mtx_plain) == 0);
    together(contend);
    for (int which = 0; which < 7; which++)
        CHECK(counts[which] == THREADS * ROUNDS);
}

static void *is_refused(void *unused)
{
    struct timespec soon = in_millis(CLOCK_REALTIME, 5);
    CHECK(pthread_mutex_trylock(&recursive) == EBUSY && pthread_mutex_unlock(&checked) == EPERM);
    CHECK(pthread_mutex_timedlock(&checked, &soon) == ETIMEDOUT && has_passed(CLOCK_REALTIME, soon));
    CHECK(pthread_rwlock_timedwrlock(&rwlock, &soon) == ETIMEDOUT && pthread_rwlock_trywrlock(&rwlock) == EBUSY);
    UNDER(pthread_rwlock_tryrdlock, pthread_rwlock_unlock, rwlock, (void)0);
    CHECK(sem_timedwait(&single, &soon) == -1 && errno == ETIMEDOUT && sem_trywait(&single) == -1 && errno == EAGAIN);
    soon.tv_nsec = -1;
    CHECK(pthread_mutex_timedlock(&checked, &soon) == EINVAL);
    return unused;
}

static void *ends_with_lock(void *held)
{
    CHECK(pthread_mutex_lock(held) == 0);
    return NULL;
}

static void refusals(void)
{
    CHECK(pthread_mutex_lock(&recursive) == 0 && pthread_mutex_lock(&checked) == 0);
    CHECK(pthread_mutex_lock(&checked) == EDEADLK && pthread_rwlock_rdlock(&rwlock) == 0 && sem_wait(&single) == 0);
    join(start(is_refused, NULL));

    pthread_mutexattr_t attributes;
    pthread_mutex_t robust;
    pthread_mutexattr_init(&attributes);
    CHECK(pthread_mutexattr_setrobust(&attributes, PTHREAD_MUTEX_ROBUST) == 0);
    CHECK(pthread_mutexattr_settype(&attributes, 9) == EINVAL && pthread_mutex_init(&robust, &attributes) == 0);
    join(start(ends_with_lock, &robust));
    CHECK(pthread_mutex_lock(&robust) == EOWNERDEAD && pthread_mutex_consistent(&robust) == 0);
    CHECK(pthread_mutex_unlock(&robust) == 0);
    join(start(ends_with_lock, &robust));
    CHECK(pthread_mutex_lock(&robust) == EOWNERDEAD && pthread_mutex_unlock(&robust) == 0);
    CHECK(pthread_mutex_lock(&robust) == ENOTRECOVERABLE);
}

static pthread_cond_t changed = PTHREAD_COND_INITIALIZER, has_room = PTHREAD_COND_INITIALIZER;
static int turn, stored, sum;

static void *take_turns(void *number)
{
    pthread_mutex_lock(&mutex);
    for (int round = 0; round < TURNS; round++) {
        while (turn % THREADS != (intptr_t)number)
            CHECK(pthread_cond_wait(&changed, &mutex) == 0);
        turn++;
        pthread_cond_broadcast(&changed);
    }
    pthread_mutex_unlock(&mutex);
    return NULL;
}

// A buffer of one place, and one signal for each change: a lost one stops all. One consumer's waits also time out.
static void *produce_or_consume(void *number)
{
    const int produces = (intptr_t)number % 2;
    for (int item = 1; item <= TURNS; item++) {
        pthread_mutex_lock(&mutex);
        while (produces ? stored != 0 : stored == 0) {
            const struct timespec until = in_millis(CLOCK_REALTIME, number == NULL ? item % 2 : 600000);
            pthread_cond_timedwait(produces ? &has_room : &changed, &mutex, &until);
        }
        sum += stored;
        stored = produces ? item : 0;
        pthread_mutex_unlock(&mutex);
        pthread_cond_signal(produces ? &changed : &has_room);
    }
    return NULL;
}

static void conditions(void)
{
    together(take_turns);
    together(produce_or_consume);
    CHECK(turn == THREADS * TURNS && sum == THREADS / 2 * TURNS * (TURNS + 1) / 2);

    pthread_condattr_t attributes;
    pthread_cond_t steady;
    pthread_condattr_init(&attributes);
    CHECK(pthread_condattr_setclock(&attributes, CLOCK_MONOTONIC) == 0 && pthread_cond_init(&steady, &attributes) == 0);
    const struct timespec soon = in_millis(CLOCK_MONOTONIC, 10);
    CHECK(pthread_cond_timedwait(&steady, &checked, &soon) == ETIMEDOUT && has_passed(CLOCK_MONOTONIC, soon));
    CHECK(pthread_mutex_unlock(&checked) == 0 && pthread_cond_wait(&steady, &checked) == EPERM);
    CHECK(pthread_cond_destroy(&steady) == 0);
}

static pthread_barrier_t barrier;
static pthread_once_t once = PTHREAD_ONCE_INIT;
static int phases[2][THREADS], serials, begun;

static void begin(void)
{
    sched_yield();
    begun++;
}

static void *keep_step(void *number)
{
    CHECK(pthread_once(&once, begin) == 0 && begun == 1);
    for (int phase = 1; phase <= TURNS; phase++) {
        phases[phase % 2][(intptr_t)number] = phase;
        if (pthread_barrier_wait(&barrier) == PTHREAD_BARRIER_SERIAL_THREAD)
            serials++;
        for (int other = 0; other < THREADS; other++)
            CHECK(phases[phase % 2][other] == phase);
    }
    return NULL;
}

// Each slot has plain data, published by a release and read after an acquire: a bounded queue without locks.
#define SLOTS 64
static struct {
    atomic_uint sequence;
    unsigned value, complement;
} slots[SLOTS];
static atomic_uint ends[2], total, makers;
static int *_Atomic instance;

// Double-checked locking.
static int *the_instance(void)
{
    int *found = atomic_load_explicit(&instance, memory_order_acquire);
    if (found != NULL)
        return found;
    pthread_mutex_lock(&mutex);
    if ((found = atomic_load_explicit(&instance, memory_order_relaxed)) == NULL) {
        found = malloc(sizeof *found);
        sched_yield();
        *found = 42;
        makers++;
        atomic_store_explicit(&instance, found, memory_order_release);
    }
    pthread_mutex_unlock(&mutex);
    return found;
}

static void *use_queue(void *number)
{
    const unsigned takes = (uintptr_t)number % 2;
    CHECK(*the_instance() == 42);
    for (unsigned item = 1; item <= ROUNDS;) {
        unsigned at = atomic_load_explicit(&ends[takes], memory_order_relaxed);
        if (atomic_load_explicit(&slots[at % SLOTS].sequence, memory_order_acquire) != at + takes ||
            !atomic_compare_exchange_weak(&ends[takes], &at, at + 1)) {
            sched_yield();
            continue;
        }
        if (takes) {
            CHECK(slots[at % SLOTS].value == ~slots[at % SLOTS].complement);
            total += slots[at % SLOTS].value;
        } else {
            slots[at % SLOTS].value = item;
            slots[at % SLOTS].complement = ~item;
        }
        atomic_store_explicit(&slots[at % SLOTS].sequence, at + (takes ? SLOTS : 1), memory_order_release);
        item++;
    }
    return NULL;
}

int main(void)
{
    exclusion();
    refusals();
    conditions();
    CHECK(pthread_barrier_init(&barrier, NULL, THREADS) == 0);
    together(keep_step);
    CHECK(serials == TURNS && pthread_barrier_destroy(&barrier) == 0);
    for (unsigned at = 0; at < SLOTS; at++)
        slots[at].sequence = at;
    together(use_queue);
    CHECK(total == THREADS / 2u * ROUNDS * (ROUNDS + 1) / 2 && makers == 1);
    puts("passed");
    return 0;
}
