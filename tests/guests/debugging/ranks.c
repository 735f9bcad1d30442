// An MPI program whose first argument selects how it goes wrong. A comment marks each line that a
// test expects in a stack.
#include <mpi.h>
#include <stdio.h>
#include <string.h>

static int *volatile missing;

__attribute__((noinline)) static void exchange(int rank)
{
    int value = rank;
    if (rank == 0) {
        MPI_Recv(&value, 1, MPI_INT, 1, 7, MPI_COMM_WORLD, MPI_STATUS_IGNORE); // receive
    } else if (rank == 1) {
        MPI_Request requests[2];
        int other;
        MPI_Issend(&value, 1, MPI_INT, 0, 8, MPI_COMM_WORLD, &requests[0]);
        MPI_Irecv(&other, 1, MPI_INT, MPI_ANY_SOURCE, 9, MPI_COMM_WORLD, &requests[1]);
        MPI_Waitall(2, requests, MPI_STATUSES_IGNORE); // wait
    } else if (rank == 2) {
        for (volatile int forever = 1; forever;) { // spin
        }
    }
    MPI_Barrier(MPI_COMM_WORLD); // barrier
}

int main(int argc, char **argv)
{
    MPI_Init(&argc, &argv);
    int rank;
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    MPI_Barrier(MPI_COMM_WORLD);
    if (strcmp(argv[1], "hang") == 0)
        exchange(rank); // exchange
    if (strcmp(argv[1], "abort") == 0 && rank == 1)
        MPI_Abort(MPI_COMM_WORLD, 3);
    for (int step = 0; step < 3; ++step) {
        MPI_Barrier(MPI_COMM_WORLD);
        if (step == 2 && rank == 1)
            *missing = step; // crash
    }
    MPI_Barrier(MPI_COMM_WORLD);
    MPI_Finalize();
}
