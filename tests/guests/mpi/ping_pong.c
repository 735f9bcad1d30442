// Argument: COUNT. Two ranks exchange that many messages of 8 bytes, in turns.
#include <mpi.h>
#include <stdlib.h>

int main(int argc, char **argv) {
    int rank;
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    double number = 0;
    for (int message = 0; message < atoi(argv[1]); message++) {
        if (message % 2 == rank) {
            MPI_Send(&number, 1, MPI_DOUBLE, !rank, 0, MPI_COMM_WORLD);
        } else {
            MPI_Recv(&number, 1, MPI_DOUBLE, !rank, 0, MPI_COMM_WORLD, MPI_STATUS_IGNORE);
        }
    }
    return MPI_Finalize();
}
