// Programs with one fault each, which the first argument selects. A comment marks each line that a
// test expects in a stack.
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

struct particle {
    double position[3];
    double mass;
};

// The compiler must not see that these are null.
static void *volatile missing;
static void (*volatile missing_function)(void);
static volatile size_t length = 24;

static inline __attribute__((always_inline)) double mass_of(const struct particle *particle)
{
    return particle->mass; // mass
}

__attribute__((noinline)) static double weigh(void)
{
    return 9.81 * mass_of(missing); // weigh
}

static void *weigh_in_thread(void *unused)
{
    printf("%f\n", weigh()); // thread
    return unused;
}

__attribute__((noinline)) static int descend(int depth)
{
    volatile char frame[64] = {0};
    if (depth == 0)
        return (int)weigh();
    return descend(depth - 1) + frame[depth % 64]; // descend
}

int main(int argc, char **argv)
{
    const char *fault = argc > 1 ? argv[1] : "";
    char buffer[4096] = {0};
    int number = 0;
    if (strcmp(fault, "read") == 0) {
        printf("%f\n", weigh()); // read
    } else if (strcmp(fault, "fill") == 0) {
        double *values = missing;
        for (size_t i = 0; i < length; ++i)
            values[i] = 1;
    } else if (strcmp(fault, "before") == 0) {
        number = ((int *)missing)[-1];
    } else if (strcmp(fault, "copy") == 0) {
        memcpy(buffer, missing, length);
    } else if (strcmp(fault, "clear") == 0) {
        memset(missing, 0, length * 100);
    } else if (strcmp(fault, "atomic") == 0) {
        atomic_fetch_add((atomic_int *)missing, 1);
    } else if (strcmp(fault, "call") == 0) {
        missing_function();
    } else if (strcmp(fault, "string") == 0) {
        number = atoi(getenv("NO_SUCH_VARIABLE"));
    } else if (strcmp(fault, "stream") == 0) {
        number = fscanf(fopen("no such file", "r"), "%d", &number); // stream
    } else if (strcmp(fault, "deep") == 0) {
        number = descend(argc + 98); // deep
    } else if (strcmp(fault, "malloc") == 0) {
        missing = malloc(1 << 30);
        *(volatile char *)missing = 1;
    } else if (strcmp(fault, "thread") == 0) {
        pthread_t thread;
        pthread_create(&thread, NULL, weigh_in_thread, NULL);
        pthread_join(thread, NULL);
    } else if (strcmp(fault, "empty") == 0) {
        memcpy(missing, missing, length - 24);
    }
    printf("%d %d\n", number, buffer[length]);
    return 0;
}
