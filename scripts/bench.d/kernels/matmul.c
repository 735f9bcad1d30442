// Multiplies dense matrices that fit in the second-level cache.
#include "kernel.h"

enum { N = 192 };
static double a[N][N], b[N][N], c[N][N];

int main(int argc, char **argv) {
    int rounds = repetitions(argc, argv, 80);
    for (int i = 0; i < N; i++)
        for (int j = 0; j < N; j++) {
            a[i][j] = random_unit();
            b[i][j] = random_unit();
        }
    start_timer();
    for (int round = 0; round < rounds; round++) {
        for (int i = 0; i < N; i++)
            for (int k = 0; k < N; k++)
                for (int j = 0; j < N; j++) c[i][j] += a[i][k] * b[k][j];
        a[round % N][0] += 1;
    }
    double sum = 0;
    for (int i = 0; i < N; i++)
        for (int j = 0; j < N; j++) sum += c[i][j] * (1 + (i + 2 * j) % 7);
    return report_double(sum);
}
