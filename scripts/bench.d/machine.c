// Measures what a benchmark's figures depend on, natively. Each time is a median, in microseconds.
//
// usage: machine          prints the cost of a system call and of a wake-up
//        machine thread   prints the time to create and join a thread
//        machine udp      prints the time of a blocking UDP round trip on loopback
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <pthread.h>
#include <sched.h>
#include <semaphore.h>
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "median.h"

enum { ROUNDS = 201, BATCH = 100, MESSAGES = 2001 };

static sem_t wake;
static _Atomic double woken_at;

static void check(int is_ok, const char *what)
{
    if (!is_ok) {
        fprintf(stderr, "%s failed\n", what);
        exit(1);
    }
}

static void start_thread(void *(*run)(void *), void *argument)
{
    pthread_t thread;
    check(pthread_create(&thread, NULL, run, argument) == 0, "pthread_create");
}

static double system_call(void)
{
    for (int round = 0; round < ROUNDS; ++round) {
        const double begun = now();
        for (int call = 0; call < BATCH; ++call)
            syscall(SYS_getppid);
        times[round] = (now() - begun) / BATCH;
    }
    return median(ROUNDS);
}

static void *note_wake_ups(void *unused)
{
    while (sem_wait(&wake) == 0)
        woken_at = now();
    return unused;
}

// The other thread has slept for a millisecond, so its core has halted.
static double wake_up(void)
{
    check(sem_init(&wake, 0, 0) == 0, "sem_init");
    start_thread(note_wake_ups, NULL);
    for (int round = 0; round < ROUNDS; ++round) {
        usleep(1000);
        woken_at = 0;
        const double begun = now();
        sem_post(&wake);
        while (woken_at == 0)
            sched_yield();
        times[round] = woken_at - begun;
    }
    return median(ROUNDS);
}

static void *do_nothing(void *unused)
{
    return unused;
}

static double thread_creation(void)
{
    for (int round = 0; round < ROUNDS; ++round) {
        const double begun = now();
        pthread_t thread;
        check(pthread_create(&thread, NULL, do_nothing, NULL) == 0, "pthread_create");
        pthread_join(thread, NULL);
        times[round] = now() - begun;
    }
    return median(ROUNDS);
}

static void *echo(void *socket)
{
    char byte;
    while (recv(*(int *)socket, &byte, 1, 0) == 1)
        send(*(int *)socket, &byte, 1, 0);
    return NULL;
}

static double udp_round_trip(void)
{
    static int sockets[2];
    struct sockaddr_in addresses[2];
    for (int side = 0; side < 2; ++side) {
        addresses[side] = (struct sockaddr_in){.sin_family = AF_INET, .sin_addr = {htonl(INADDR_LOOPBACK)}};
        struct sockaddr *address = (struct sockaddr *)&addresses[side];
        socklen_t size = sizeof addresses[side];
        sockets[side] = socket(AF_INET, SOCK_DGRAM, 0);
        check(bind(sockets[side], address, size) == 0, "bind");
        check(getsockname(sockets[side], address, &size) == 0, "getsockname");
    }
    for (int side = 0; side < 2; ++side)
        check(connect(sockets[side], (struct sockaddr *)&addresses[!side], sizeof *addresses) == 0, "connect");
    start_thread(echo, &sockets[1]);
    for (int round = 0; round < MESSAGES; ++round) {
        char byte = 0;
        const double begun = now();
        check(send(sockets[0], &byte, 1, 0) == 1 && recv(sockets[0], &byte, 1, 0) == 1, "a round trip");
        times[round] = now() - begun;
    }
    return median(MESSAGES);
}

int main(int argc, char **argv)
{
    if (argc > 1 && strcmp(argv[1], "thread") == 0)
        printf("%.1f\n", thread_creation());
    else if (argc > 1 && strcmp(argv[1], "udp") == 0)
        printf("%.1f\n", udp_round_trip());
    else
        printf("a system call takes %.2f µs, and a wake-up %.0f µs\n", system_call(), wake_up());
    return 0;
}
