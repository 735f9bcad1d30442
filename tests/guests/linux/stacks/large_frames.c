// Large frames fit the default stacks of many threads, and unused stack does not count towards the memory limit.
// cc: -pthread -fopenmp
// run: --memory 512MiB
#include <omp.h>
#include <pthread.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>

enum { LARGE = 7 << 20, LARGE_THREADS = 100, ALL_THREADS = 400, HEAP = 32 << 20 };

static pthread_barrier_t all_started;

// Returns 1 if both ends of an array keep their values while all threads run.
static void *use_stack(void *bytes)
{
    volatile uintptr_t array[(size_t)bytes / sizeof(uintptr_t)];
    const size_t last = sizeof array / sizeof *array - 1;
    array[0] = array[last] = (uintptr_t)array;
    pthread_barrier_wait(&all_started);
    return (void *)(uintptr_t)(array[0] == (uintptr_t)array && array[last] == (uintptr_t)array);
}

static void many_threads(void)
{
    static pthread_t threads[ALL_THREADS];
    pthread_barrier_init(&all_started, NULL, ALL_THREADS + 1);
    for (int index = 0; index < ALL_THREADS; index++)
        if (pthread_create(&threads[index], NULL, use_stack, (void *)(size_t)(index < LARGE_THREADS ? LARGE : 100000)))
            exit(1);
    void *volatile heap = malloc(HEAP);
    uintptr_t intact = (uintptr_t)use_stack((void *)LARGE);
    for (int index = 0; index < ALL_THREADS; index++) {
        void *result;
        pthread_join(threads[index], &result);
        intact += (uintptr_t)result;
    }
    printf("%d stacks intact, heap %s\n", (int)intact, heap != NULL ? "available" : "exhausted");
    free(heap);
}

static void array_reduction(void)
{
    const int count = (6 << 20) / sizeof(int);
    int *const bins = calloc(count, sizeof *bins);
#pragma omp parallel for num_threads(3) reduction(+ : bins[:count])
    for (int index = 0; index < 3000; index++)
        bins[index * 500] += index;
    int total = 0;
    for (int index = 0; index < count; index++)
        total += bins[index];
    printf("reduced to %d\n", total);
}

int main(void)
{
    many_threads();
    array_reduction();
}
