// A program that checks OpenMP against its standard, a part at a time.
//
// usage: PART [NAME=VALUE...]      the variables go into the environment before OpenMP is first used
#include "omp_check.h"

#include <string.h>
#include <time.h>

void nap(void) { nanosleep(&(struct timespec){.tv_nsec = 200000}, NULL); }

void await(int *word, int value)
{
    const double begun = omp_get_wtime();
    while (load(word) < value) {
        CHECK(omp_get_wtime() - begun < 60);
        nap();
    }
}

void add_elsewhere(int *unnamed, int *named)
{
#pragma omp critical
    {
        const int before = *unnamed;
        nap();
        *unnamed = before + 1;
    }
#pragma omp critical(tally) hint(omp_sync_hint_contended)
    {
        const int before = *named;
        nap();
        *named = before + 1;
    }
}

// What the environment made of a region within a region.
static void settings(void)
{
    int outer = 0, inner = 0, chunk;
    omp_sched_t kind;
    omp_get_schedule(&kind, &chunk);
#pragma omp parallel
#pragma omp master
    {
        outer = omp_get_num_threads();
#pragma omp parallel
#pragma omp master
        inner = omp_get_num_threads();
    }
    printf("threads %d,%d schedule %x,%d cancellation %d\n", outer, inner, (unsigned)kind, chunk,
           omp_get_cancellation());
}

// Each thread fills 12 MiB of its stack, which no other may touch.
static __attribute__((noinline)) void fill_stack(void)
{
    volatile char room[12 << 20];
    for (size_t at = 0; at < sizeof room; at += 4096)
        room[at] = (char)omp_get_thread_num();
    static int filled;
    bump(&filled);
    await(&filled, 2);
    for (size_t at = 0; at < sizeof room; at += 4096)
        CHECK(room[at] == omp_get_thread_num());
}

static void stacks(void)
{
#pragma omp parallel num_threads(3)
    if (omp_get_thread_num() > 0)
        fill_stack();
}

int main(int argc, char **argv)
{
    static const struct {
        const char *name;
        void (*run)(void);
    } parts[] = {{"loops", loops},       {"regions", regions},       {"synchronization", synchronization},
                 {"tasks", tasks},       {"many_tasks", many_tasks}, {"cancellation", cancellation},
                 {"library", library},   {"settings", settings},     {"stacks", stacks}};
    for (int at = 2; at < argc; at++)
        CHECK(putenv(argv[at]) == 0);
    for (size_t at = 0; argc > 1 && at < sizeof parts / sizeof *parts; at++) {
        if (strcmp(argv[1], parts[at].name) == 0) {
            parts[at].run();
            printf("%s: done\n", argv[1]);
            return 0;
        }
    }
    return 2;
}
