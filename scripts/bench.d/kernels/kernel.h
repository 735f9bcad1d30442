// Timing, pseudo-random input and checksums for the benchmarks of `scripts/bench compute`.
//
// A benchmark takes one optional argument, which divides its repetitions. It prints the seconds since
// start_timer() and a checksum. The checksum must not depend on the compiler, the libc or the size of
// `long` and of pointers.
#pragma once

#include <inttypes.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

static double timer_started;
static uint64_t random_state = 0x2545f4914f6cdd1d;

static inline void require(int condition, const char *message) {
    if (!condition) {
        fprintf(stderr, "%s\n", message);
        exit(1);
    }
}

// Returns `full` divided by the program's argument, rounded up.
static inline int repetitions(int argc, char **argv, int full) {
    int divisor = argc > 1 ? atoi(argv[1]) : 1;
    require(divisor > 0, "the divisor must be a positive integer");
    return (full - 1) / divisor + 1;
}

static inline void *allocate(size_t size) {
    void *memory = malloc(size);
    require(memory != NULL, "out of memory");
    return memory;
}

// A linear congruential generator. Call it at most once per expression, because gcc and clang evaluate
// operands in different orders.
static inline uint32_t random_u32(void) {
    random_state = random_state * 6364136223846793005u + 1442695040888963407u;
    return (uint32_t)(random_state >> 32);
}

// Returns a number in [0, 1).
static inline double random_unit(void) { return random_u32() / 4294967296.0; }

// Adds a value to a checksum. The result depends on the order of the values.
static inline uint64_t mix(uint64_t checksum, uint64_t value) {
    return ((checksum << 5 | checksum >> 59) ^ value) * 0x9e3779b97f4a7c15;
}

static inline double now(void) {
    struct timespec time;
    require(clock_gettime(CLOCK_MONOTONIC, &time) == 0, "cannot read the clock");
    return (double)time.tv_sec + (double)time.tv_nsec * 1e-9;
}

static inline void start_timer(void) { timer_started = now(); }

static inline int report(uint64_t checksum) {
    // The volatile store keeps the compiler from moving the computation after the clock is read.
    volatile uint64_t result = checksum;
    double seconds = now() - timer_started;
    printf("%.9f %016" PRIx64 "\n", seconds, result);
    return 0;
}

// Prints nine digits, because fused multiply-add and the choice of libm change the last few.
static inline int report_double(double checksum) {
    volatile double result = checksum;
    double seconds = now() - timer_started;
    require(result - result == 0, "the checksum is not finite");
    printf("%.9f %.8e\n", seconds, result);
    return 0;
}
