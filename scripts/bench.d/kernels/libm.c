// Calls the common transcendental functions.
#include <math.h>

#include "kernel.h"

int main(int argc, char **argv) {
    int rounds = repetitions(argc, argv, 1500000);
    start_timer();
    double sum = 0;
    for (int round = 0; round < rounds; round++) {
        double x = 0.01 + 10 * random_unit();
        sum += exp(-x) + log(x) + pow(x, 0.37) + sin(x) + cos(3 * x) + atan2(x, 2.5);
    }
    return report_double(sum);
}
