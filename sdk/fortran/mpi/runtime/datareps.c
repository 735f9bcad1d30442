// The callbacks of user-defined data representations.
#include "bindings.h"

// The low half of `count` comes first, so it also serves a callback that takes a default integer.
typedef void conversion(void *userbuf, MPI_Datatype *datatype, MPI_Count *count, void *filebuf,
                        MPI_Offset *position, int64_t *extra_state, int *ierror);

struct datarep {
    conversion *read, *write;
    void (*extent)(MPI_Datatype *datatype, int64_t *extent, int64_t *extra_state, int *ierror);
    int64_t extra_state;
};

// Only its address is meaningful.
void mpi_conversion_fn_null_(void *userbuf, MPI_Datatype *datatype, MPI_Count *count, void *filebuf,
                             MPI_Offset *position, int64_t *extra_state, int *ierror)
{
    (void)userbuf, (void)datatype, (void)count, (void)filebuf, (void)position, (void)extra_state;
    *ierror = MPI_ERR_CONVERSION;
}
FAASM_MPI_ALIAS(mpi_conversion_fn_null_c_, mpi_conversion_fn_null_);

bool faasm_mpi_converts(faasm_mpi_procedure callback)
{
    return callback != (faasm_mpi_procedure)mpi_conversion_fn_null_ &&
           callback != (faasm_mpi_procedure)mpi_conversion_fn_null_c_;
}

void *faasm_mpi_datarep(struct faasm_mpi_call *call, faasm_mpi_procedure read,
                        faasm_mpi_procedure write, faasm_mpi_procedure extent,
                        const int64_t *extra_state)
{
    struct datarep *datarep = faasm_mpi_allocate(call, sizeof *datarep);
    if (datarep)
        *datarep = (struct datarep){(void *)read, (void *)write, (void *)extent, *extra_state};
    return datarep;
}

#define DEFINE_ADAPTER(name, direction, Count)                                                     \
    int name(void *userbuf, MPI_Datatype datatype, Count count, void *filebuf,                     \
             MPI_Offset position, void *record)                                                    \
    {                                                                                              \
        struct datarep *datarep = record;                                                          \
        int error = MPI_SUCCESS;                                                                   \
        datarep->direction(userbuf, &datatype, &(MPI_Count){count}, filebuf, &position,            \
                           &datarep->extra_state, &error);                                         \
        return error;                                                                              \
    }

DEFINE_ADAPTER(faasm_mpi_read_adapter, read, int)
DEFINE_ADAPTER(faasm_mpi_write_adapter, write, int)
DEFINE_ADAPTER(faasm_mpi_read_adapter_c, read, MPI_Count)
DEFINE_ADAPTER(faasm_mpi_write_adapter_c, write, MPI_Count)

int faasm_mpi_extent_adapter(MPI_Datatype datatype, MPI_Aint *extent, void *record)
{
    struct datarep *datarep = record;
    int64_t wide = 0;
    int error = MPI_SUCCESS;
    datarep->extent(&datatype, &wide, &datarep->extra_state, &error);
    *extent = wide == (MPI_Aint)wide ? (MPI_Aint)wide : MPI_UNDEFINED;
    return error;
}
