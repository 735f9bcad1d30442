// The callbacks of generalized requests. As in Open MPI and MPICH, they receive the program's own
// `extra_state` variable, which they may change.
#include "bindings.h"

struct grequest {
    void (*query)(int64_t *extra_state, MPI_Status *status, int *ierror);
    void (*release)(int64_t *extra_state, int *ierror);
    void (*cancel)(int64_t *extra_state, int *complete, int *ierror);
    int64_t *extra_state;
};

void *faasm_mpi_grequest(struct faasm_mpi_call *call, faasm_mpi_procedure query,
                         faasm_mpi_procedure release, faasm_mpi_procedure cancel,
                         int64_t *extra_state)
{
    struct grequest *request = faasm_mpi_allocate(call, sizeof *request);
    if (request)
        *request = (struct grequest){(void *)query, (void *)release, (void *)cancel, extra_state};
    return request;
}

int faasm_mpi_query_adapter(void *record, MPI_Status *status)
{
    const struct grequest *request = record;
    int error = MPI_SUCCESS;
    request->query(request->extra_state, status, &error);
    return error;
}

int faasm_mpi_free_adapter(void *record)
{
    const struct grequest *request = record;
    int error = MPI_SUCCESS;
    request->release(request->extra_state, &error);
    free(record);
    return error;
}

int faasm_mpi_cancel_adapter(void *record, int complete)
{
    const struct grequest *request = record;
    int error = MPI_SUCCESS;
    request->cancel(request->extra_state, &complete, &error);
    return error;
}
