#include <mpi.h>

// Autoconf and CMake find out how Fortran names a procedure.
#if defined(HAS_MANGLING_HEADER)
#include "mangling.h"
#define FC_FUNC_ FC_GLOBAL_
#elif !defined(FC_FUNC_)
#define FC_FUNC_(lower, upper) lower##_
#endif

void FC_FUNC_(sum_in_c, SUM_IN_C)(MPI_Fint *comm, int *value)
{
    MPI_Allreduce(MPI_IN_PLACE, value, 1, MPI_INT, MPI_SUM, MPI_Comm_f2c(*comm));
}
