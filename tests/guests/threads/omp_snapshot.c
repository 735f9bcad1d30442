// Uses threads, OpenMP and signals both in the initialization and in a call. LEAVE keeps a thread running.
#include <errno.h>
#include <faasm/core.h>
#include <omp.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

static atomic_int runs, has_signal;
static _Thread_local int own = 1;
static pthread_t main_thread;

static void on_signal(int number) { has_signal = 1; }

static void *count(void *unused)
{
    runs += own++;
    return NULL;
}

static void *sleep_long(void *unused)
{
    sleep(600);
    return NULL;
}

static void *interrupt(void *unused)
{
    while (!has_signal && usleep(2000) == 0)
        pthread_kill(main_thread, SIGUSR1);
    return NULL;
}

static int work(void)
{
    pthread_t thread;
    int team = 0;
    if (pthread_create(&thread, NULL, count, NULL) != 0 || pthread_join(thread, NULL) != 0)
        exit(100);
#pragma omp parallel reduction(+ : team)
    team++;
    return team;
}

FAASM_ZYGOTE()
{
    pthread_t thread;
    main_thread = pthread_self();
    own = 50;
    signal(SIGUSR1, on_signal);
    usleep(1);
    omp_set_schedule(omp_sched_guided, 7);
    work();
    return getenv("LEAVE") != NULL ? pthread_create(&thread, NULL, sleep_long, NULL) : 0;
}

int main(void)
{
    const int team = work();
    pthread_t thread;
    omp_sched_t kind;
    int chunk;
    omp_get_schedule(&kind, &chunk);
    // The sleep ends early only if the host watches this thread's interrupt flag.
    pthread_create(&thread, NULL, interrupt, NULL);
    if (!has_signal)
        sleep(600);
    pthread_join(thread, NULL);
    printf("team %d, runs %d, own %d, chunk %d", team, runs, own++, chunk);
    return 0;
}
