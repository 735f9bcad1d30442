// Recursion that fits Linux's 8 MiB stack, in the main thread and in another thread.
// cc: -pthread
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { SIDE = 300, NESTING = 50000, DEPTH = 400000 };

static char grid[SIDE][SIDE];
static volatile int filled, returns;
static const char *input;

static void fill(int x, int y)
{
    if (x < 0 || y < 0 || x >= SIDE || y >= SIDE || grid[x][y])
        return;
    grid[x][y] = 1;
    fill(x + 1, y);
    fill(x - 1, y);
    fill(x, y + 1);
    fill(x, y - 1);
    filled++;
}

static double sum(void);

static double atom(void)
{
    if (*input != '(')
        return *input++ - '0';
    input++;
    const double value = sum();
    input++;
    return value;
}

static double sum(void)
{
    double value = atom();
    while (*input == '+') {
        input++;
        value += atom();
    }
    return value;
}

// Has the smallest frame that a native compiler produces.
static __attribute__((noinline)) void descend(int depth)
{
    if (depth > 0)
        descend(depth - 1);
    returns++;
}

static void *recurse(void *name)
{
    memset(grid, 0, sizeof grid);
    filled = returns = 0;
    fill(0, 0);
    descend(DEPTH);
    char *const text = calloc(4 * NESTING + 2, 1), *end = text;
    for (int level = 0; level < NESTING; level++)
        end = stpcpy(end, "(1+");
    *end++ = '1';
    memset(end, ')', NESTING);
    input = text;
    printf("%s: filled %d, returned %d times, parsed %.0f\n", (char *)name, filled, returns, sum());
    free(text);
    return NULL;
}

int main(void)
{
    recurse("main");
    pthread_t thread;
    return pthread_create(&thread, NULL, recurse, "thread") || pthread_join(thread, NULL);
}
