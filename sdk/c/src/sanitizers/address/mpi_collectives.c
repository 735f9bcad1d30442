// Checks the buffers of the blocking collectives, where they are significant.
#include "mpi_buffers.h"

struct Membership {
    // These are 0 and false for an intercommunicator, whose buffers are not checked.
    int size;
    bool is_checked;
    bool is_root;
};

static struct Membership membership(MPI_Comm comm, int root)
{
    int is_inter;
    int size;
    int rank;
    if (comm == MPI_COMM_NULL || !comm || PMPI_Comm_test_inter(comm, &is_inter) != MPI_SUCCESS || is_inter ||
        PMPI_Comm_size(comm, &size) != MPI_SUCCESS || PMPI_Comm_rank(comm, &rank) != MPI_SUCCESS)
        return (struct Membership){0};
    return (struct Membership){.size = size, .is_checked = true, .is_root = rank == root};
}

// Checks a buffer with one part for each of `size` ranks.
ALWAYS_INLINE void check_parts(const void *buffer, int size, const int *counts, const int *offsets, MPI_Datatype type,
                               bool is_write)
{
    if (buffer == MPI_IN_PLACE || counts == NULL || offsets == NULL)
        return;
    CHECK_READ(counts, (size_t)size * sizeof *counts);
    CHECK_READ(offsets, (size_t)size * sizeof *offsets);
    for (int rank = 0; rank < size; rank++)
        faasm_asan_check_elements(buffer, offsets[rank], counts[rank], type, is_write);
}

MPI_INTERCEPTOR(Bcast, void *buffer, int count, MPI_Datatype type, int root, MPI_Comm comm)
{
    const struct Membership self = membership(comm, root);
    faasm_asan_check_elements(buffer, 0, self.is_checked ? count : 0, type, !self.is_root);
    return host_Bcast(buffer, count, type, root, comm);
}

MPI_INTERCEPTOR(Reduce, const void *sent, void *result, int count, MPI_Datatype type, MPI_Op op, int root,
                MPI_Comm comm)
{
    const struct Membership self = membership(comm, root);
    CHECK_SEND(sent, self.is_checked ? count : 0, type);
    CHECK_RECEIVE(result, self.is_root ? count : 0, type);
    return host_Reduce(sent, result, count, type, op, root, comm);
}

#define REDUCTION(name)                                                                                                \
    MPI_INTERCEPTOR(name, const void *sent, void *result, int count, MPI_Datatype type, MPI_Op op, MPI_Comm comm)      \
    {                                                                                                                  \
        CHECK_SEND(sent, count, type);                                                                                 \
        CHECK_RECEIVE(result, count, type);                                                                            \
        return host_##name(sent, result, count, type, op, comm);                                                       \
    }

REDUCTION(Allreduce)
REDUCTION(Scan)

MPI_INTERCEPTOR(Gather, const void *sent, int send_count, MPI_Datatype send_type, void *received, int receive_count,
                MPI_Datatype receive_type, int root, MPI_Comm comm)
{
    const struct Membership self = membership(comm, root);
    CHECK_SEND(sent, self.is_checked ? send_count : 0, send_type);
    CHECK_RECEIVE(received, self.is_root ? (int64_t)self.size * receive_count : 0, receive_type);
    return host_Gather(sent, send_count, send_type, received, receive_count, receive_type, root, comm);
}

MPI_INTERCEPTOR(Gatherv, const void *sent, int send_count, MPI_Datatype send_type, void *received, const int counts[],
                const int offsets[], MPI_Datatype receive_type, int root, MPI_Comm comm)
{
    const struct Membership self = membership(comm, root);
    CHECK_SEND(sent, self.is_checked ? send_count : 0, send_type);
    check_parts(received, self.is_root ? self.size : 0, counts, offsets, receive_type, true);
    return host_Gatherv(sent, send_count, send_type, received, counts, offsets, receive_type, root, comm);
}

MPI_INTERCEPTOR(Scatter, const void *sent, int send_count, MPI_Datatype send_type, void *received, int receive_count,
                MPI_Datatype receive_type, int root, MPI_Comm comm)
{
    const struct Membership self = membership(comm, root);
    CHECK_SEND(sent, self.is_root ? (int64_t)self.size * send_count : 0, send_type);
    CHECK_RECEIVE(received, self.is_checked ? receive_count : 0, receive_type);
    return host_Scatter(sent, send_count, send_type, received, receive_count, receive_type, root, comm);
}

MPI_INTERCEPTOR(Scatterv, const void *sent, const int counts[], const int offsets[], MPI_Datatype send_type,
                void *received, int receive_count, MPI_Datatype receive_type, int root, MPI_Comm comm)
{
    const struct Membership self = membership(comm, root);
    check_parts(sent, self.is_root ? self.size : 0, counts, offsets, send_type, false);
    CHECK_RECEIVE(received, self.is_checked ? receive_count : 0, receive_type);
    return host_Scatterv(sent, counts, offsets, send_type, received, receive_count, receive_type, root, comm);
}

MPI_INTERCEPTOR(Allgather, const void *sent, int send_count, MPI_Datatype send_type, void *received, int receive_count,
                MPI_Datatype receive_type, MPI_Comm comm)
{
    const struct Membership self = membership(comm, MPI_PROC_NULL);
    CHECK_SEND(sent, self.is_checked ? send_count : 0, send_type);
    CHECK_RECEIVE(received, (int64_t)self.size * receive_count, receive_type);
    return host_Allgather(sent, send_count, send_type, received, receive_count, receive_type, comm);
}

MPI_INTERCEPTOR(Allgatherv, const void *sent, int send_count, MPI_Datatype send_type, void *received,
                const int counts[], const int offsets[], MPI_Datatype receive_type, MPI_Comm comm)
{
    const struct Membership self = membership(comm, MPI_PROC_NULL);
    CHECK_SEND(sent, self.is_checked ? send_count : 0, send_type);
    check_parts(received, self.size, counts, offsets, receive_type, true);
    return host_Allgatherv(sent, send_count, send_type, received, counts, offsets, receive_type, comm);
}

MPI_INTERCEPTOR(Alltoall, const void *sent, int send_count, MPI_Datatype send_type, void *received, int receive_count,
                MPI_Datatype receive_type, MPI_Comm comm)
{
    const struct Membership self = membership(comm, MPI_PROC_NULL);
    CHECK_SEND(sent, (int64_t)self.size * send_count, send_type);
    CHECK_RECEIVE(received, (int64_t)self.size * receive_count, receive_type);
    return host_Alltoall(sent, send_count, send_type, received, receive_count, receive_type, comm);
}

MPI_INTERCEPTOR(Alltoallv, const void *sent, const int send_counts[], const int send_offsets[], MPI_Datatype send_type,
                void *received, const int receive_counts[], const int receive_offsets[], MPI_Datatype receive_type,
                MPI_Comm comm)
{
    const struct Membership self = membership(comm, MPI_PROC_NULL);
    check_parts(sent, self.size, send_counts, send_offsets, send_type, false);
    check_parts(received, self.size, receive_counts, receive_offsets, receive_type, true);
    return host_Alltoallv(sent, send_counts, send_offsets, send_type, received, receive_counts, receive_offsets,
                          receive_type, comm);
}
