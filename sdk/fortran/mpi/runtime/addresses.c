// Conversions between INTEGER(KIND=MPI_ADDRESS_KIND), which has 8 bytes, and MPI_Aint, which has 4
// with ILP32. A value that does not fit is an error.
#include "bindings.h"

MPI_Aint faasm_mpi_displacement(struct faasm_mpi_call *call, int64_t value)
{
    if (sizeof(MPI_Aint) < sizeof value && (value < INT32_MIN || value > UINT32_MAX))
        faasm_mpi_fail(call, MPI_ERR_DISP, "a displacement is outside the 4 GiB address space");
    return (MPI_Aint)value;
}

MPI_Aint faasm_mpi_size(struct faasm_mpi_call *call, int64_t value, int error)
{
    if (value > INTPTR_MAX)
        faasm_mpi_fail(call, error, "a size must be less than 2 GiB");
    // The C function reports a negative size.
    return value < 0 ? -1 : (MPI_Aint)value;
}

MPI_Aint *faasm_mpi_displacements(struct faasm_mpi_call *call, const int64_t *values, int count)
{
    MPI_Aint *narrow = faasm_mpi_temporary(call, count, sizeof *narrow);
    for (int i = 0; narrow && i < count; i++)
        narrow[i] = faasm_mpi_displacement(call, values[i]);
    return narrow;
}

MPI_Aint *faasm_mpi_old_displacements(struct faasm_mpi_call *call, const int *values, int count)
{
    MPI_Aint *wide = faasm_mpi_temporary(call, count, sizeof *wide);
    for (int i = 0; wide && i < count; i++)
        wide[i] = values[i];
    return wide;
}

// Marks an element that the C function has not written. No datatype has this displacement from
// Fortran, because the constructors pass it as a large count.
#define UNWRITTEN INTPTR_MIN

MPI_Aint *faasm_mpi_narrow_outputs(struct faasm_mpi_call *call, int64_t count)
{
    MPI_Aint *narrow = faasm_mpi_temporary(call, count, sizeof *narrow);
    for (int64_t i = 0; narrow && i < count; i++)
        narrow[i] = UNWRITTEN;
    return narrow;
}

void faasm_mpi_widen(int64_t *wide, const MPI_Aint *narrow, int64_t count)
{
    for (int64_t i = 0; i < count; i++)
        if (narrow[i] != UNWRITTEN)
            wide[i] = narrow[i];
}
