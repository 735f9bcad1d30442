// The datatype constructors that take displacements in bytes. Those of a file view may exceed an
// MPI_Aint, and then go to the large-count form. That is not used otherwise, because only the
// large-count form of MPI_Type_get_envelope can decode its result.
#include "bindings.h"

static bool fit(const int64_t *values, int count)
{
    for (int i = 0; i < count; i++)
        if (values[i] <= INTPTR_MIN || values[i] > INTPTR_MAX)
            return false;
    return true;
}

int faasm_mpi_create_hvector(int count, int length, int64_t stride, MPI_Datatype old,
                             MPI_Datatype *created)
{
    return fit(&stride, 1) ? PMPI_Type_create_hvector(count, length, (MPI_Aint)stride, old, created)
                           : PMPI_Type_create_hvector_c(count, length, stride, old, created);
}

int faasm_mpi_create_resized(MPI_Datatype old, int64_t lb, int64_t extent, MPI_Datatype *created)
{
    return fit(&lb, 1) && fit(&extent, 1)
               ? PMPI_Type_create_resized(old, (MPI_Aint)lb, (MPI_Aint)extent, created)
               : PMPI_Type_create_resized_c(old, lb, extent, created);
}

// The arrays of a constructor. Either the displacements are narrowed or the lengths are widened.
struct blocks {
    struct faasm_mpi_call call;
    MPI_Aint *displacements;
    MPI_Count *lengths;
};

// `lengths` is null if all blocks have the same length.
static struct blocks convert(const char *name, int count, const int *lengths,
                             const int64_t *displacements)
{
    struct blocks blocks = {.call.name = name};
    if (fit(displacements, count)) {
        blocks.displacements = faasm_mpi_displacements(&blocks.call, displacements, count);
    } else if (lengths) {
        blocks.lengths = faasm_mpi_temporary(&blocks.call, count, sizeof *blocks.lengths);
        for (int i = 0; blocks.lengths && i < count; i++)
            blocks.lengths[i] = lengths[i];
    }
    return blocks;
}

int faasm_mpi_create_hindexed(int count, const int *lengths, const int64_t *displacements,
                              MPI_Datatype old, MPI_Datatype *created)
{
    struct blocks blocks = convert("MPI_Type_create_hindexed", count, lengths, displacements);
    int error;
    if (blocks.call.error)
        error = faasm_mpi_raise_comm(&blocks.call, MPI_COMM_NULL);
    else if (blocks.displacements)
        error = PMPI_Type_create_hindexed(count, lengths, blocks.displacements, old, created);
    else
        error = PMPI_Type_create_hindexed_c(count, blocks.lengths, displacements, old, created);
    faasm_mpi_end(&blocks.call);
    return error;
}

int faasm_mpi_create_hindexed_block(int count, int length, const int64_t *displacements,
                                    MPI_Datatype old, MPI_Datatype *created)
{
    struct blocks blocks = convert("MPI_Type_create_hindexed_block", count, NULL, displacements);
    int error;
    if (blocks.call.error)
        error = faasm_mpi_raise_comm(&blocks.call, MPI_COMM_NULL);
    else if (blocks.displacements)
        error = PMPI_Type_create_hindexed_block(count, length, blocks.displacements, old, created);
    else
        error = PMPI_Type_create_hindexed_block_c(count, length, displacements, old, created);
    faasm_mpi_end(&blocks.call);
    return error;
}

int faasm_mpi_create_struct(int count, const int *lengths, const int64_t *displacements,
                            const MPI_Datatype *types, MPI_Datatype *created)
{
    struct blocks blocks = convert("MPI_Type_create_struct", count, lengths, displacements);
    int error;
    if (blocks.call.error)
        error = faasm_mpi_raise_comm(&blocks.call, MPI_COMM_NULL);
    else if (blocks.displacements)
        error = PMPI_Type_create_struct(count, lengths, blocks.displacements, types, created);
    else
        error = PMPI_Type_create_struct_c(count, blocks.lengths, displacements, types, created);
    faasm_mpi_end(&blocks.call);
    return error;
}
