// Multiplies a sparse matrix in compressed row format by a vector.
#include "kernel.h"

enum { ROWS = 8000, MAX_PER_ROW = 40 };
static int row_start[ROWS + 1], column[ROWS * MAX_PER_ROW];
static double value[ROWS * MAX_PER_ROW], x[ROWS], y[ROWS];

int main(int argc, char **argv) {
    int rounds = repetitions(argc, argv, 600), entries = 0;
    for (int row = 0; row < ROWS; row++) {
        int length = MAX_PER_ROW - random_u32() % 16;
        for (int i = 0; i < length; i++, entries++) {
            column[entries] = random_u32() % ROWS;
            value[entries] = random_unit() / length;
        }
        row_start[row + 1] = entries;
    }
    start_timer();
    double total = 0;
    for (int round = 0; round < rounds; round++) {
        for (int row = 0; row < ROWS; row++) {
            double sum = 0;
            for (int i = row_start[row]; i < row_start[row + 1]; i++) sum += value[i] * x[column[i]];
            y[row] = sum;
        }
        for (int row = 0; row < ROWS; row++) {
            x[row] = y[row] + 1;
            total += y[row];
        }
    }
    return report_double(total);
}
