// The temporary memory of a call, and the errors that a binding detects itself.
#include "bindings.h"

#include <stdio.h>
#include <stdlib.h>

struct faasm_mpi_temporary {
    struct faasm_mpi_temporary *next;
    max_align_t data[];
};

void *faasm_mpi_fail(struct faasm_mpi_call *call, int error, const char *reason)
{
    if (call->error == MPI_SUCCESS) {
        call->error = error;
        call->reason = reason;
    }
    return NULL;
}

void *faasm_mpi_allocate(struct faasm_mpi_call *call, uint64_t size)
{
    void *memory = size <= PTRDIFF_MAX ? malloc((size_t)size) : NULL;
    return memory ? memory : faasm_mpi_fail(call, MPI_ERR_NO_MEM, "the program is out of memory");
}

void *faasm_mpi_temporary(struct faasm_mpi_call *call, int64_t count, size_t size)
{
    uint64_t elements = count < 0 ? 0 : count > UINT32_MAX ? UINT32_MAX : (uint64_t)count;
    struct faasm_mpi_temporary *temporary =
        faasm_mpi_allocate(call, sizeof *temporary + elements * size);
    if (!temporary)
        return NULL;
    temporary->next = call->temporaries;
    call->temporaries = temporary;
    return temporary->data;
}

void faasm_mpi_release(struct faasm_mpi_call *call)
{
    faasm_mpi_finish_sections(call->sections);
    while (call->temporaries) {
        struct faasm_mpi_temporary *next = call->temporaries->next;
        free(call->temporaries);
        call->temporaries = next;
    }
}

// Frees the handle of an error handler, and returns whether the handler aborts the job.
static bool is_fatal(MPI_Errhandler handler)
{
    bool aborts = handler == MPI_ERRORS_ARE_FATAL || handler == MPI_ERRORS_ABORT;
    PMPI_Errhandler_free(&handler);
    return aborts;
}

// The host's message would only say that the program called the handler, so the reason is printed
// first. If the object is invalid, the query raises that error instead.
#define DEFINE_RAISE(function, Kind)                                                               \
    int function(struct faasm_mpi_call *call, MPI_##Kind object)                                   \
    {                                                                                              \
        MPI_Errhandler handler;                                                                    \
        if (!call->reason)                                                                         \
            return call->error;                                                                    \
        int error = PMPI_##Kind##_get_errhandler(object, &handler);                                \
        if (error != MPI_SUCCESS)                                                                  \
            return error;                                                                          \
        if (is_fatal(handler))                                                                     \
            fprintf(stderr, "%s: %s\n", call->name, call->reason);                                 \
        PMPI_##Kind##_call_errhandler(object, call->error);                                        \
        return call->error;                                                                        \
    }

static DEFINE_RAISE(raise_comm, Comm)
DEFINE_RAISE(faasm_mpi_raise_win, Win)
DEFINE_RAISE(faasm_mpi_raise_file, File)
DEFINE_RAISE(faasm_mpi_raise_session, Session)

int faasm_mpi_raise_comm(struct faasm_mpi_call *call, MPI_Comm comm)
{
    if (comm == MPI_COMM_NULL && call->reason) {
        // Like the host, use MPI_COMM_WORLD unless the program has set a handler on MPI_COMM_SELF.
        MPI_Errhandler handler;
        int error = PMPI_Comm_get_errhandler(MPI_COMM_SELF, &handler);
        if (error != MPI_SUCCESS)
            return error;
        comm = is_fatal(handler) ? MPI_COMM_WORLD : MPI_COMM_SELF;
    }
    return raise_comm(call, comm);
}
