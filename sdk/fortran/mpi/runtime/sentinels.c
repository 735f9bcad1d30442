// The storage of MPI_BOTTOM and the other special variables, which are recognized by their
// addresses. Each is a common block of its own.
#include "bindings.h"

int faasm_mpi_bottom_[1], faasm_mpi_in_place_[1], faasm_mpi_buffer_automatic_[1];
int faasm_mpi_errcodes_ignore_[1], faasm_mpi_unweighted_[1], faasm_mpi_weights_empty_[1];
char faasm_mpi_argv_null_[1], faasm_mpi_argvs_null_[1];
MPI_Fint faasm_mpi_status_ignore_[MPI_F_STATUS_SIZE], faasm_mpi_statuses_ignore_[MPI_F_STATUS_SIZE];
