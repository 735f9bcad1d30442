// Measures process creation. The same program runs under faasm and under another MPI.
//
// usage: mpi_spawn [TIMES]
//
// Rank 0 prints the median time in milliseconds to spawn two ranks and receive a message from each.
// The message ensures that the time includes their start, which MPI_Comm_spawn need not wait for.
#include <mpi.h>
#include <stdio.h>
#include <stdlib.h>

enum { CHILDREN = 2, DEFAULT_TIMES = 9 };

static int compare(const void *one, const void *other)
{
    const double a = *(const double *)one, b = *(const double *)other;
    return (a > b) - (a < b);
}

static double spawn_once(const char *program, int rank)
{
    MPI_Comm children;
    const double start = MPI_Wtime();
    MPI_Comm_spawn(program, MPI_ARGV_NULL, CHILDREN, MPI_INFO_NULL, 0, MPI_COMM_WORLD, &children,
                   MPI_ERRCODES_IGNORE);
    for (int child = 0; child < CHILDREN && rank == 0; child++)
        MPI_Recv(NULL, 0, MPI_BYTE, child, 0, children, MPI_STATUS_IGNORE);
    const double seconds = MPI_Wtime() - start;
    MPI_Comm_disconnect(&children);
    return seconds;
}

int main(int argc, char **argv)
{
    int rank;
    MPI_Comm parent;
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    MPI_Comm_get_parent(&parent);
    if (parent != MPI_COMM_NULL) {
        MPI_Send(NULL, 0, MPI_BYTE, 0, 0, parent);
        MPI_Comm_disconnect(&parent);
        return MPI_Finalize();
    }
    const int times = argc > 1 ? atoi(argv[1]) : DEFAULT_TIMES;
    double *seconds = times > 0 ? malloc((size_t)times * sizeof *seconds) : NULL;
    if (seconds == NULL)
        return MPI_Abort(MPI_COMM_WORLD, 2);
    for (int turn = 0; turn < times; turn++)
        seconds[turn] = spawn_once(argv[0], rank);
    qsort(seconds, (size_t)times, sizeof *seconds, compare);
    if (rank == 0)
        printf("%.3f\n", seconds[times / 2] * 1e3);
    free(seconds);
    return MPI_Finalize();
}
