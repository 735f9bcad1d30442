// How threads begin and end, and what each has of its own. With the argument `overflow`, one overflows its stack.
// Else the first thread ends before the last one, which prints the result.
#define _GNU_SOURCE
#include <errno.h>
#include <faasm.h>
#include <sched.h>
#include <semaphore.h>
#include <signal.h>
#include <stdatomic.h>
#include <string.h>
#include <threads.h>
#include <unistd.h>

#include "pthread_check.h"

static _Thread_local int own = 7, zero;
static _Thread_local _Alignas(256) char aligned[3];
static pthread_key_t key;
static atomic_int destroyed;
static sem_t done, never;

static void destroy(void *value)
{
    destroyed++;
    if (value == &own)
        pthread_setspecific(key, &zero);
}

static void leave(int depth, void *result)
{
    if (depth == 0)
        pthread_exit(result);
    leave(depth - 1, result);
}

static void *has_its_own(void *number)
{
    char *volatile place = aligned;
    CHECK(own == 7 && zero == 0 && (uintptr_t)place % 256 == 0);
    CHECK(errno == 0 && faasm_errno() == 0 && pthread_getspecific(key) == NULL);
    own = zero = errno = (int)(intptr_t)number + 1;
    CHECK(get_call_output(12345, NULL) == NULL && faasm_errno() != 0 && pthread_setspecific(key, &own) == 0);
    sched_yield();
    CHECK(own == (intptr_t)number + 1 && errno == own && pthread_getspecific(key) == &own);
    if ((intptr_t)number % 2)
        leave(5, number);
    return number;
}

static void *posts(void *unused)
{
    sem_post(&done);
    return unused;
}

static int doubles(void *number) { thrd_exit(2 * (int)(intptr_t)number); }

static void ends(void)
{
    CHECK(pthread_key_create(&key, destroy) == 0);
    together(has_its_own);
    for (intptr_t at = 0; at < 20; at++)
        CHECK(join(start(has_its_own, (void *)at)) == (void *)at);
    CHECK(destroyed == 2 * (THREADS + 20) && own == 7 && faasm_errno() == 0);
    CHECK(pthread_join(pthread_self(), NULL) == EDEADLK);

    // The stacks of all of these would not fit into a memory.
    pthread_attr_t detached;
    pthread_attr_init(&detached);
    CHECK(pthread_attr_setdetachstate(&detached, PTHREAD_CREATE_DETACHED) == 0);
    CHECK(pthread_attr_setstacksize(&detached, 32 << 20) == 0 && pthread_attr_setstacksize(&detached, 1) == EINVAL);
    for (int round = 0; round < 150; round++) {
        pthread_t thread;
        CHECK(pthread_create(&thread, &detached, posts, NULL) == 0 && sem_wait(&done) == 0);
        thread = start(posts, NULL);
        CHECK(sem_wait(&done) == 0 && pthread_detach(thread) == 0);
    }
    thrd_t thread;
    int result;
    CHECK(thrd_create(&thread, doubles, (void *)21) == thrd_success && thrd_join(thread, &result) == thrd_success);
    CHECK(result == 42);
}

static void *uses_stack(void *bytes)
{
    volatile char array[(size_t)bytes];
    for (size_t at = 0; at < sizeof array; at += 64)
        array[at] = 1;
    void *volatile place = (void *)array;
    return place;
}

static void stacks(void)
{
    static char given[1 << 16];
    pthread_attr_t attributes;
    pthread_t thread;
    join(start(uses_stack, (void *)(3 << 20)));
    pthread_attr_init(&attributes);
    CHECK(pthread_attr_setstack(&attributes, given, sizeof given) == 0);
    CHECK(pthread_create(&thread, &attributes, uses_stack, (void *)1000) == 0);
    CHECK((size_t)((char *)join(thread) - given) < sizeof given);
    pthread_attr_init(&attributes);
    CHECK(pthread_attr_setstacksize(&attributes, 0xf0000000) == 0);
    CHECK(pthread_create(&thread, &attributes, posts, NULL) == EAGAIN);
}

static pthread_mutex_t mutex = PTHREAD_ERRORCHECK_MUTEX_INITIALIZER_NP;
static atomic_int cleaned;

static void clean(void *holds_mutex)
{
    CHECK(holds_mutex == NULL || pthread_mutex_unlock(&mutex) == 0);
    cleaned++;
}

static void *waits_for_ever(void *how)
{
    static pthread_cond_t condition = PTHREAD_COND_INITIALIZER;
    pthread_cleanup_push(clean, how == NULL ? &mutex : NULL);
    switch ((intptr_t)how) {
    case 0:
        for (pthread_mutex_lock(&mutex);;)
            pthread_cond_wait(&condition, &mutex);
    case 1:
        sem_wait(&never);
        break;
    case 2:
        sleep(1000);
        break;
    default:
        pthread_setcancelstate(PTHREAD_CANCEL_DISABLE, NULL);
        CHECK(sem_wait(&done) == 0);
        cleaned += 100;
        pthread_setcancelstate(PTHREAD_CANCEL_ENABLE, NULL);
        pthread_testcancel();
    }
    pthread_cleanup_pop(0);
    return NULL;
}

// Both before a thread waits and while it does.
static void cancels(void)
{
    for (intptr_t round = 0; round < 40; round++) {
        const pthread_t thread = start(waits_for_ever, (void *)(round % 4));
        if (round / 4 % 2)
            usleep(1000);
        CHECK(pthread_cancel(thread) == 0);
        if (round % 4 == 3)
            sem_post(&done);
        CHECK(join(thread) == PTHREAD_CANCELED);
    }
    CHECK(cleaned == 40 + 10 * 100);
}

static _Thread_local int handled;

static void handle(int number) { handled = number; }

static void *waits_for_signals(void *set)
{
    int number;
    CHECK(sigwait(set, &number) == 0 && number == SIGUSR1 && sem_post(&done) == 0);
    CHECK(nanosleep(&(struct timespec){.tv_sec = 1000}, NULL) == -1 && errno == EINTR && handled == SIGUSR2);
    return NULL;
}

static void signals(void)
{
    sigset_t set;
    sigemptyset(&set);
    sigaddset(&set, SIGUSR1);
    CHECK(pthread_sigmask(SIG_BLOCK, &set, NULL) == 0 && signal(SIGUSR2, handle) != SIG_ERR);
    const pthread_t thread = start(waits_for_signals, &set);
    usleep(1000);
    CHECK(kill(getpid(), SIGUSR1) == 0 && sem_wait(&done) == 0 && pthread_kill(thread, SIGUSR2) == 0);
    join(thread);
    CHECK(handled == 0);
}

static void *outlives(void *first)
{
    CHECK(join(first) == &done);
    // Without an end of the line: the end of the last thread has to flush it.
    printf("passed");
    return NULL;
}

int main(int argc, char **argv)
{
    if (argc > 1 && strcmp(argv[1], "overflow") == 0) {
        pthread_attr_t small;
        pthread_t thread;
        pthread_attr_init(&small);
        pthread_attr_setstacksize(&small, 16 << 10);
        CHECK(pthread_create(&thread, &small, uses_stack, (void *)(64 << 10)) == 0);
        return join(thread) == NULL;
    }
    cpu_set_t set;
    CHECK(sched_getaffinity(0, sizeof set, &set) == 0 && CPU_ISSET(0, &set));
    CHECK(CPU_COUNT(&set) == sysconf(_SC_NPROCESSORS_ONLN) || CPU_COUNT(&set) == CPU_SETSIZE);
    CHECK(sem_init(&done, 0, 0) == 0 && sem_init(&never, 0, 0) == 0);
    ends();
    stacks();
    cancels();
    signals();
    start(outlives, pthread_self());
    pthread_exit(&done);
}
