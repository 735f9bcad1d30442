// The arithmetic of MPI's addresses, whose results the host could only return with 32 bits.
#include <mpi.h>

MPI_Aint PMPI_Aint_add(MPI_Aint base, MPI_Aint displacement)
{
    return (MPI_Aint)((uintptr_t)base + (uintptr_t)displacement);
}

MPI_Aint PMPI_Aint_diff(MPI_Aint first, MPI_Aint second) { return (MPI_Aint)((uintptr_t)first - (uintptr_t)second); }

__typeof__(PMPI_Aint_add) MPI_Aint_add __attribute__((weak, alias("PMPI_Aint_add")));
__typeof__(PMPI_Aint_diff) MPI_Aint_diff __attribute__((weak, alias("PMPI_Aint_diff")));
