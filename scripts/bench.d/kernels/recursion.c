// Makes many small recursive calls: solves the n-queens problem and computes Fibonacci numbers.
#include "kernel.h"

// Volatile, so that the compiler cannot reuse the result of an earlier round.
static volatile uint32_t board_size = 10, fibonacci_index = 28;

static uint32_t queens(uint32_t all, uint32_t columns, uint32_t left, uint32_t right) {
    if (columns == all) return 1;
    uint32_t solutions = 0;
    for (uint32_t open = all & ~(columns | left | right); open != 0; open &= open - 1) {
        uint32_t bit = open & -open;
        solutions += queens(all, columns | bit, (left | bit) << 1, (right | bit) >> 1);
    }
    return solutions;
}

static uint32_t fibonacci(uint32_t n) { return n < 2 ? n : fibonacci(n - 1) + fibonacci(n - 2); }

int main(int argc, char **argv) {
    int rounds = repetitions(argc, argv, 100);
    start_timer();
    uint64_t checksum = 0;
    for (int round = 0; round < rounds; round++) {
        checksum = mix(checksum, queens((1u << board_size) - 1, 0, 0, 0));
        checksum = mix(checksum, fibonacci(fibonacci_index));
    }
    return report(checksum);
}
