// What the programs that test the SDK's threads share.
#ifndef PTHREAD_CHECK_H
#define PTHREAD_CHECK_H

#include <pthread.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#define CHECK(condition)                                                                          \
    do {                                                                                          \
        if (!(condition)) {                                                                       \
            fprintf(stderr, "%s:%d: %s\n", __FILE__, __LINE__, #condition);                       \
            _Exit(1);                                                                             \
        }                                                                                         \
    } while (0)

#define THREADS 4

static inline pthread_t start(void *(*run)(void *), void *argument)
{
    pthread_t thread;
    CHECK(pthread_create(&thread, NULL, run, argument) == 0);
    return thread;
}

static inline void *join(pthread_t thread)
{
    void *result;
    CHECK(pthread_join(thread, &result) == 0);
    return result;
}

// Runs a function in THREADS threads, each with its number.
static inline void together(void *(*run)(void *))
{
    pthread_t threads[THREADS];
    for (intptr_t at = 0; at < THREADS; at++)
        threads[at] = start(run, (void *)at);
    for (int at = 0; at < THREADS; at++)
        join(threads[at]);
}

static inline struct timespec in_millis(clockid_t clock, long millis)
{
    struct timespec time;
    clock_gettime(clock, &time);
    time.tv_nsec += millis % 1000 * 1000000;
    time.tv_sec += millis / 1000 + time.tv_nsec / 1000000000;
    time.tv_nsec %= 1000000000;
    return time;
}

static inline int has_passed(clockid_t clock, struct timespec time)
{
    const struct timespec now = in_millis(clock, 0);
    return now.tv_sec > time.tv_sec || (now.tv_sec == time.tv_sec && now.tv_nsec >= time.tv_nsec);
}

#endif
