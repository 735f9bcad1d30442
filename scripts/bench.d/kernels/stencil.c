// Runs Jacobi sweeps of a five-point stencil, and tracks the largest change in every fourth.
#include <math.h>

#include "kernel.h"

enum { N = 256 };
static double grids[2][N][N];

int main(int argc, char **argv) {
    int sweeps = repetitions(argc, argv, 2400);
    for (int i = 0; i < N; i++)
        for (int j = 0; j < N; j++) grids[0][i][j] = grids[1][i][j] = random_unit();
    start_timer();
    double sum = 0;
    for (int sweep = 0; sweep < sweeps; sweep++) {
        double(*old)[N] = grids[sweep % 2], (*next)[N] = grids[1 - sweep % 2];
        for (int i = 1; i < N - 1; i++)
            for (int j = 1; j < N - 1; j++)
                next[i][j] = 0.25 * (old[i - 1][j] + old[i + 1][j] + old[i][j - 1] + old[i][j + 1]);
        if (sweep % 4 != 0) continue;
        double largest = 0;
        for (int i = 1; i < N - 1; i++)
            for (int j = 1; j < N - 1; j++) {
                double change = fabs(next[i][j] - old[i][j]);
                if (change > largest) largest = change;
            }
        sum += largest;
    }
    return report_double(sum + grids[sweeps % 2][N / 2][N / 2]);
}
