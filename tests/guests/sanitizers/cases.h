// A program that includes this runs the case that its argument names, and lists its cases without an argument.
#include <stdio.h>
#include <string.h>

static struct Case {
    const char *name;
    void (*run)(void);
} cases[64];
static int case_count;

#define CASE(function)                                                                                                 \
    static void function(void);                                                                                        \
    __attribute__((constructor)) static void add_##function(void)                                                      \
    {                                                                                                                  \
        cases[case_count].name = #function;                                                                            \
        cases[case_count++].run = function;                                                                            \
    }                                                                                                                  \
    static void function(void)

// These hide values from the optimizer.
static volatile int zero;
// With one variable for all threads, `hide` could return the pointer of another thread.
static __thread void *volatile escaped;
static volatile long long result;

static void *hide(void *pointer)
{
    escaped = pointer;
    return escaped;
}

static int run_case(int argc, char **argv)
{
    for (int index = 0; index < case_count; index++) {
        if (argc < 2) {
            puts(cases[index].name);
        } else if (strcmp(argv[1], cases[index].name) == 0) {
            cases[index].run();
            return 0;
        }
    }
    return argc < 2 ? 0 : 99;
}
