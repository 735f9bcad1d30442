// Prints the name, the median time in seconds and a checksum of several routines of BLAS and LAPACK.
#include <cblas.h>
#include <lapacke.h>
#include <stdio.h>
#include <string.h>

#include "median.h"

enum { MAX_ORDER = 1000, SIZE = MAX_ORDER * MAX_ORDER };

static double input[SIZE], a[SIZE], result[SIZE];
static int pivots[MAX_ORDER];

static void dgemm(int n) { cblas_dgemm(CblasColMajor, CblasNoTrans, CblasNoTrans, n, n, n, 1, a, n, input, n, 0, result, n); }
static void dgesv(int n) { LAPACKE_dgesv_work(LAPACK_COL_MAJOR, n, 1, a, n, pivots, result, n); }
static void dsyevd(int n) { LAPACKE_dsyevd(LAPACK_COL_MAJOR, 'V', 'L', n, a, n, result); }

static void measure(const char *name, void (*routine)(int), int n, int runs)
{
    for (int run = 0; run < runs; run++) {
        memcpy(a, input, n * n * sizeof *a);
        for (int i = 0; i < n; i++)
            result[i] = i;
        const double start = now();
        routine(n);
        times[run] = now() - start;
    }
    printf("%s, n = %d\t%.9f\t%.12g\n", name, n, median(runs) / 1e6, cblas_dnrm2(n, result, 1));
}

int main(void)
{
    for (unsigned i = 0, seed = 1; i < SIZE; i++)
        input[i] = (seed = seed * 1664525 + 1013904223) * 0x1p-32 - 0.5;
    measure("dgemm", dgemm, 16, 1000);
    measure("dgemm", dgemm, 64, 1000);
    measure("dgemm", dgemm, 256, 100);
    measure("dgemm", dgemm, 1000, 9);
    measure("dgesv", dgesv, 1000, 9);
    measure("dsyevd", dsyevd, 300, 9);
}
