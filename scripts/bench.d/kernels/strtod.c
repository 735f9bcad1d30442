// Parses short and full-precision decimal numbers. The checksum covers every bit of the results.
#include <string.h>

#include "kernel.h"

enum { NUMBERS = 3000, CAPACITY = 32 };
static char numbers[NUMBERS][CAPACITY];

int main(int argc, char **argv) {
    int rounds = repetitions(argc, argv, 300);
    const char *formats[] = {"%.6f", "%.17g", "%.8e"};
    const double scales[] = {1e3, 1.0 / 3, 1e-20};
    for (int i = 0; i < NUMBERS; i++) snprintf(numbers[i], CAPACITY, formats[i % 3], random_unit() * scales[i % 3]);
    start_timer();
    uint64_t checksum = 0;
    for (int round = 0; round < rounds; round++)
        for (int i = 0; i < NUMBERS; i++) {
            double value = strtod(numbers[i], NULL);
            uint64_t bits;
            memcpy(&bits, &value, sizeof bits);
            checksum = mix(checksum, bits);
        }
    return report(checksum);
}
