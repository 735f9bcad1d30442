// MPI_SIZEOF, which has an explicit interface even in mpif.h.
#include "bindings.h"

void pmpi_sizeof_(const CFI_cdesc_t *x, int *size, int *ierror)
{
    *size = (int)x->elem_len;
    if (ierror)
        *ierror = MPI_SUCCESS;
}
FAASM_MPI_ALIAS(mpi_sizeof_, pmpi_sizeof_);
