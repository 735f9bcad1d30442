/* A revocation or the exit of a rank ends the waits of small blocking collectives. */
#include "check.h"

#include <mpi-ext.h>
#include <unistd.h>

int main(int argc, char **argv) {
    int rank, value = 0, code = MPI_SUCCESS;
    MPI_Comm revoked, abandoned;
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    MPI_Comm_set_errhandler(MPI_COMM_WORLD, MPI_ERRORS_RETURN);
    MPI_Comm_dup(MPI_COMM_WORLD, &revoked);
    MPI_Comm_dup(MPI_COMM_WORLD, &abandoned);
    CHECK(MPI_Barrier(revoked) == MPI_SUCCESS);
    if (rank == 0) {
        usleep(50000);
        MPIX_Comm_revoke(revoked);
    }
    FAILS(MPIX_ERR_REVOKED, MPI_Barrier(revoked));
    CHECK(MPI_Barrier(MPI_COMM_WORLD) == MPI_SUCCESS);
    if (rank == 0) {
        usleep(50000);
        exit(3);
    }
    /* Rank 1 waits for capacity to send, and the others for a root that has given up. */
    for (int round = 0; round < 1000 && code == MPI_SUCCESS; round++)
        code = MPI_Bcast(&value, 1, MPI_INT, 1, abandoned);
    FAILS(MPIX_ERR_PROC_FAILED, code);
    FAILS(MPIX_ERR_PROC_FAILED, MPI_Barrier(abandoned));
    MPI_Finalize();
    return 0;
}
