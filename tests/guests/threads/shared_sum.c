// Four threads each add 1 to a counter a million times. Prints the sum.
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>

#define THREADS 4

static atomic_int sum;

static void *count(void *unused)
{
    for (int turn = 0; turn < 1000000; turn++)
        sum++;
    return NULL;
}

int main(void)
{
    pthread_t threads[THREADS];
    for (int index = 0; index < THREADS; index++)
        if (pthread_create(&threads[index], NULL, count, NULL) != 0)
            return 1;
    for (int index = 0; index < THREADS; index++)
        if (pthread_join(threads[index], NULL) != 0)
            return 1;
    printf("%d\n", sum);
}
