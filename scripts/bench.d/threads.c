// What threads cost, for scripts/bench threads: prints the median of rounds, in microseconds.
//
// usage: threads create | mutex | handover | region | barrier | task
#include <omp.h>
#include <pthread.h>
#include <stdio.h>
#include <string.h>

#include "median.h"

enum { ROUNDS = 41 };

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t changed = PTHREAD_COND_INITIALIZER;
static volatile int counter;

static void *nothing(void *unused) { return unused; }

static pthread_t begin(void *(*run)(void *), void *argument)
{
    pthread_t thread;
    if (pthread_create(&thread, NULL, run, argument) != 0) {
        fputs("threads: no thread could be made\n", stderr);
        exit(1);
    }
    return thread;
}

static void create(int count)
{
    for (int turn = 0; turn < count; turn++)
        pthread_join(begin(nothing, NULL), NULL);
}

static void lock(int count)
{
    for (int turn = 0; turn < count; turn++) {
        pthread_mutex_lock(&mutex);
        counter++;
        pthread_mutex_unlock(&mutex);
    }
}

// Two threads count in turn under one mutex, each waiting for the other's step: one the even numbers, one the odd.
static void count_in_turn(int first, int count)
{
    pthread_mutex_lock(&mutex);
    for (int next = first; next < count; next += 2) {
        while (counter != next)
            pthread_cond_wait(&changed, &mutex);
        counter++;
        pthread_cond_signal(&changed);
    }
    pthread_mutex_unlock(&mutex);
}

static void *count_odd(void *count)
{
    count_in_turn(1, *(int *)count);
    return NULL;
}

static void handover(int count)
{
    counter = 0;
    const pthread_t other = begin(count_odd, &count);
    count_in_turn(0, count);
    pthread_join(other, NULL);
}

static void region(int count)
{
    for (int turn = 0; turn < count; turn++) {
#pragma omp parallel num_threads(2)
        if (omp_get_thread_num() == 1)
            counter++;
    }
}

static void barrier(int count)
{
#pragma omp parallel num_threads(2)
    for (int turn = 0; turn < count; turn++) {
#pragma omp barrier
    }
}

// Makes count - 1 tasks, in a tree.
static void spread(int count)
{
    if (count < 2)
        return;
#pragma omp task
    spread(count / 2);
    spread(count - count / 2);
#pragma omp taskwait
}

static void task(int count)
{
#pragma omp parallel num_threads(2)
#pragma omp single
    spread(count + 1);
}

int main(int argc, char **argv)
{
    static const struct {
        const char *name;
        void (*run)(int count);
        int count;
    } cases[] = {{"create", create, 50},  {"mutex", lock, 50000},    {"handover", handover, 400},
                 {"region", region, 400}, {"barrier", barrier, 400}, {"task", task, 10000}};
    for (size_t at = 0; argc == 2 && at < sizeof cases / sizeof *cases; at++) {
        if (strcmp(argv[1], cases[at].name) != 0)
            continue;
        // A libc may leave locks out until a program has made its first thread.
        create(1);
        for (int round = 0; round < ROUNDS; round++) {
            const double begun = now();
            cases[at].run(cases[at].count);
            times[round] = (now() - begun) / cases[at].count;
        }
        printf("%g\n", median(ROUNDS));
        return 0;
    }
    fputs("usage: threads create | mutex | handover | region | barrier | task\n", stderr);
    return 2;
}
