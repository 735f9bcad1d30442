// Overflows a stack in the way that the argument names, without touching memory just below it. Without an argument,
// runs the same code with sizes that fit.
#include <alloca.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define NOINLINE __attribute__((noinline))

static NOINLINE void *large_frame(void *unused)
{
    volatile char array[9 << 20];
    array[(size_t)unused] = 1;
    return unused;
}

// A leaf function, which LLVM by default lets allocate without moving the stack pointer.
static NOINLINE void *variable_array(void *bytes)
{
    volatile char array[(size_t)bytes];
    array[0] = 1;
    return array[0] == 1 ? NULL : bytes;
}

static NOINLINE void *repeated_alloca(void *bytes)
{
    for (size_t total = 0; total < (size_t)bytes; total += 1000)
        *(volatile char *)alloca(1000) = 1;
    return NULL;
}

static void in_thread(void *(*run)(void *), size_t argument, const pthread_attr_t *attributes)
{
    pthread_t thread;
    if (pthread_create(&thread, attributes, run, (void *)argument) != 0 || pthread_join(thread, NULL) != 0)
        exit(2);
}

int main(int count, char **arguments)
{
    const char *const way = count > 1 ? arguments[1] : "";
    static char supplied[64 << 10];
    pthread_attr_t large, own;
    pthread_attr_init(&large);
    pthread_attr_setstacksize(&large, 10 << 20);
    pthread_attr_init(&own);
    pthread_attr_setstack(&own, supplied, sizeof supplied);

    in_thread(large_frame, 0, strcmp(way, "frame") == 0 ? NULL : &large);
    in_thread(variable_array, strcmp(way, "array") == 0 ? 9 << 20 : 8 << 20, NULL);
    in_thread(repeated_alloca, strcmp(way, "alloca") == 0 ? 9 << 20 : 1 << 20, NULL);
    in_thread(variable_array, strcmp(way, "supplied") == 0 ? sizeof supplied : 60 << 10, &own);
    // The main thread's stack starts at address 0, so this array wraps around into the heap.
    variable_array((void *)(size_t)(strcmp(way, "main") == 0 ? -(4 << 20) : 1 << 20));
    puts("passed");
}
