// Computes for a number of seconds, and prints its CPU time in milliseconds.
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

static double seconds(clockid_t clock)
{
    struct timespec now;
    clock_gettime(clock, &now);
    return now.tv_sec + now.tv_nsec / 1e9;
}

int main(int argc, char **argv)
{
    const double end = seconds(CLOCK_MONOTONIC) + atof(argv[1]);
    while (seconds(CLOCK_MONOTONIC) < end) {
    }
    printf("%.0f\n", 1e3 * seconds(CLOCK_PROCESS_CPUTIME_ID));
}
