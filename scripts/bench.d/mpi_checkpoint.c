// Each rank fills 64 MiB, and then keeps smoothing 5 % of it in short OpenMP loops.
//
// usage: mpi_checkpoint STEPS
//
// Rank 0 prints the time in seconds and a checksum. With 0 steps it never exits, and prints the time of day ten times a
// second instead.
#include <mpi.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

enum { CELLS = 8 << 20, ROW = 4096, CHANGED_ROWS = CELLS / 20 / ROW };

static double time_of_day(void)
{
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    return now.tv_sec + now.tv_nsec * 1e-9;
}

int main(int argc, char **argv)
{
    int provided, rank;
    MPI_Init_thread(&argc, &argv, MPI_THREAD_FUNNELED, &provided);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    const long steps = atol(argv[1]);
    double *cells = malloc(CELLS * sizeof *cells), total = 0, printed = 0;
    srand48(rank);
    for (int at = 0; at < CELLS; at++)
        cells[at] = drand48();
    MPI_Barrier(MPI_COMM_WORLD);
    const double start = MPI_Wtime();
    for (long step = 0; steps == 0 || step < steps; step++) {
        for (double *row = cells + ROW; row <= cells + CHANGED_ROWS * ROW; row += ROW) {
#pragma omp parallel for
            for (int at = 0; at < ROW; at++)
                row[at] = (row[at - ROW] + row[at] + row[at + ROW]) / 3 + step * 1e-9;
        }
        MPI_Allreduce(cells + ROW, &total, 1, MPI_DOUBLE, MPI_SUM, MPI_COMM_WORLD);
        if (rank == 0 && steps == 0 && time_of_day() > printed + 0.1) {
            printf("%.3f\n", printed = time_of_day());
            fflush(stdout);
        }
    }
    if (rank == 0)
        printf("%f %.17g\n", MPI_Wtime() - start, total);
    MPI_Finalize();
}
