/* Every form of wait fails, instead of blocking, when the sources of all its requests have finalized. */
#include "check.h"
#include <mpi-ext.h>

int main(int argc, char **argv) {
    int rank, value, index, count;
    MPI_Request request;
    MPI_Status status;
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    MPI_Comm_set_errhandler(MPI_COMM_WORLD, MPI_ERRORS_RETURN);
    if (rank == 0) {
        MPI_Irecv(&value, 1, MPI_INT, 1, 0, MPI_COMM_WORLD, &request);
        FAILS(MPIX_ERR_PROC_FAILED, MPI_Waitany(1, &request, &index, &status));
        CHECK(index == 0);
        MPI_Irecv(&value, 1, MPI_INT, 1, 0, MPI_COMM_WORLD, &request);
        FAILS(MPI_ERR_IN_STATUS, MPI_Waitsome(1, &request, &count, &index, &status));
        CHECK(count == 1);
        FAILS(MPIX_ERR_PROC_FAILED, status.MPI_ERROR);
        MPI_Irecv(&value, 1, MPI_INT, 1, 0, MPI_COMM_WORLD, &request);
        FAILS(MPIX_ERR_PROC_FAILED, MPI_Wait(&request, &status));
    }
    MPI_Finalize();
    return 0;
}
