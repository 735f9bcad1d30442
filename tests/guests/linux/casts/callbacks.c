// Calls through a pointer of another type, which work on x86-64 and AArch64.
// cc: -std=gnu17 -w
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>

// Calls `function` as `type`. The volatile pointer keeps the compiler from seeing the callee.
#define AS(type, function) ((__typeof__(type))(pointer = (void (*)(void))(function), pointer))
static void (*volatile pointer)(void);

static int calls;

static void nothing(void) { calls++; }
static int seven(void) { return 7; }
static int negate(int a) { return -a; }
static int subtract(int a, int b) { return a - b; }
static int first(int a, void *unused, long long also_unused, double nor_this) { return a; }
static long long triple(long long a) { return 3 * a; }
static double half(double x) { calls++; return x / 2; }
static float scale(float x, int n) { return x * n; }
static double mixed(int a, double x, long long b, double y) { return a * x + b * y; }
static void print(const char *text) { puts(text); }
static int digits(int a, int b, int c, int d, int e, int f, int g, int h, int i)
{
    return ((((((((a * 10 + b) * 10 + c) * 10 + d) * 10 + e) * 10 + f) * 10 + g) * 10) + h) * 10 + i;
}

static void extra_and_missing_arguments(void)
{
    printf("%d\n", AS(int (*)(void *, void *), seven)(NULL, NULL));
    printf("%d\n", AS(int (*)(int, int, int), subtract)(9, 4, 1));
    printf("%d\n", AS(int (*)(int), first)(12));
    printf("%d\n", AS(int (*)(int, ...), negate)(5, 6, 7));
    printf("%g\n", AS(double (*)(double, void *, double), half)(5, NULL, 9));
    // As in GLib, the user data follows arguments that the handler does not declare.
    AS(void (*)(double, float, const char *), print)(1.5, 2.5f, "user data");
}

static void ignored_and_missing_results(void)
{
    AS(void (*)(int), negate)(1);
    AS(void (*)(double), half)(1);
    AS(int (*)(double), half)(1);
    AS(int (*)(void), nothing)();
    AS(double (*)(void), nothing)();
    volatile int unspecified = AS(int (*)(int), nothing)(1);
    printf("%d calls\n", calls);
}

static void widths_and_register_classes(void)
{
    printf("%d\n", AS(int (*)(int), triple)(14));
    printf("%lld\n", AS(long long (*)(long), triple)(-2000000000L));
    printf("%d\n", AS(int (*)(int64_t, int64_t), subtract)(0x500000009, 11));
    printf("%g\n", AS(float (*)(int, float), scale)(3, 0.5f));
    printf("%g\n", AS(double (*)(double, double, int, long), mixed)(0.5, 0.25, 4, -100));
}

static void table_without_prototypes(void)
{
    static int (*volatile table[])() = {seven, negate, subtract, (int (*)())triple, digits};
    for (int i = 0; i < 5; i++)
        printf("%d\n", table[i](1, 2, 3, 4, 5, 6, 7, 8, 9, 10));
    printf("equal: %d %d\n", table[1] == negate, table[1] == table[2]);
}

// The compiler sees these callees, so the calls are direct.
static __attribute__((noinline)) double weigh(long long n, double x) { calls++; return n * x; }

static void casts_of_static_functions(void)
{
    printf("%g\n", ((double (*)(double, int))weigh)(1.5, 4));
    ((int (*)(int, double))weigh)(1, 2);
    printf("%d calls\n", calls);
}

static long long compare_wide(const int *a, const int *b) { return (long long)*a - *b; }
static int compare_with_context(const int *a, const int *b, void *unused) { return *b - *a; }
static void handler(void) { puts("handler"); }
static int at_exit(int unused) { return puts("at exit"); }

static void callbacks_of_the_c_library(void)
{
    int values[] = {3, -1, 2};
    qsort(values, 3, sizeof(int), (int (*)(const void *, const void *))compare_wide);
    printf("%d %d %d\n", values[0], values[1], values[2]);
    qsort(values, 3, sizeof(int), (int (*)(const void *, const void *))compare_with_context);
    printf("%d %d %d\n", values[0], values[1], values[2]);
    signal(SIGUSR1, (void (*)(int))handler);
    raise(SIGUSR1);
    printf("same handler: %d\n", signal(SIGUSR1, SIG_DFL) == (void (*)(int))handler);
    atexit((void (*)(void))at_exit);
}

int main(void)
{
    extra_and_missing_arguments();
    ignored_and_missing_results();
    widths_and_register_classes();
    table_without_prototypes();
    casts_of_static_functions();
    callbacks_of_the_c_library();
    return 0;
}
