// Checks the buffers of point-to-point messages and of one-sided transfers.
#include "mpi_buffers.h"

struct Range {
    const char *start;
    size_t size;
};

// Finds ranges that some elements occupy, and returns their number. Of a datatype with gaps, these are only its first
// and last byte, because a gap may span a redzone.
static int occupied_ranges(const char *buffer, int64_t first, int64_t count, MPI_Datatype type, struct Range ranges[2])
{
    // The host reports invalid arguments.
    if (!faasm_asan_options.check_mpi_buffers || count <= 0 || buffer == MPI_IN_PLACE || type == MPI_DATATYPE_NULL ||
        !type)
        return 0;
    MPI_Count size;
    MPI_Count lower_bound;
    MPI_Count extent;
    MPI_Count true_extent;
    if (PMPI_Type_size_c(type, &size) != MPI_SUCCESS || size == 0 ||
        PMPI_Type_get_extent_c(type, &lower_bound, &extent) != MPI_SUCCESS ||
        PMPI_Type_get_true_extent_c(type, &lower_bound, &true_extent) != MPI_SUCCESS)
        return 0;
    const uintptr_t start = (uintptr_t)buffer + (uintptr_t)(first * extent + lower_bound);
    if (size == true_extent && (count == 1 || size == extent)) {
        ranges[0] = (struct Range){(const char *)start, count * size < UINT32_MAX ? (size_t)(count * size) : SIZE_MAX};
        return 1;
    }
    ranges[0] = (struct Range){(const char *)start, 1};
    ranges[1] = (struct Range){(const char *)(start + (uintptr_t)((count - 1) * extent + true_extent - 1)), 1};
    return 2;
}

NEVER_INLINE void faasm_asan_check_elements(const void *buffer, int64_t first, int64_t count, MPI_Datatype type,
                                            bool is_write)
{
    struct Range ranges[2];
    const int range_count = occupied_ranges(buffer, first, count, type, ranges);
    for (int index = 0; index < range_count; index++)
        faasm_asan_check(ranges[index].start, ranges[index].size, is_write);
}

static bool is_addressable(const void *buffer, int count, MPI_Datatype type)
{
    struct Range ranges[2];
    const int range_count = occupied_ranges(buffer, 0, count, type, ranges);
    for (int index = 0; index < range_count; index++) {
        if (faasm_asan_find_poisoned((uintptr_t)ranges[index].start, ranges[index].size) != 0)
            return false;
    }
    return true;
}

// No data is transferred to or from MPI_PROC_NULL, so programs pass any address at the edges of a domain.
#define IF_REAL(rank, count) ((rank) != MPI_PROC_NULL ? (count) : 0)

#define SEND(name)                                                                                                     \
    MPI_INTERCEPTOR(name, const void *buffer, int count, MPI_Datatype type, int to, int tag, MPI_Comm comm)            \
    {                                                                                                                  \
        CHECK_SEND(buffer, IF_REAL(to, count), type);                                                                  \
        return host_##name(buffer, count, type, to, tag, comm);                                                        \
    }

SEND(Send)
SEND(Bsend)
SEND(Rsend)
SEND(Ssend)

#define REQUEST(name, qualifier, is_write)                                                                             \
    MPI_INTERCEPTOR(name, qualifier void *buffer, int count, MPI_Datatype type, int peer, int tag, MPI_Comm comm,      \
                    MPI_Request *request)                                                                              \
    {                                                                                                                  \
        faasm_asan_check_elements(buffer, 0, IF_REAL(peer, count), type, is_write);                                    \
        CHECK_WRITE(request, sizeof *request);                                                                         \
        return host_##name(buffer, count, type, peer, tag, comm, request);                                             \
    }

REQUEST(Isend, const, false)
REQUEST(Issend, const, false)
REQUEST(Send_init, const, false)
REQUEST(Irecv, , true)
REQUEST(Recv_init, , true)

MPI_INTERCEPTOR(Recv, void *buffer, int count, MPI_Datatype type, int from, int tag, MPI_Comm comm, MPI_Status *status)
{
    // A count that exceeds the buffer does no harm as long as the message fits.
    MPI_Status next;
    if (!is_addressable(buffer, IF_REAL(from, count), type) && PMPI_Probe(from, tag, comm, &next) == MPI_SUCCESS) {
        int received = 0;
        PMPI_Get_count(&next, type, &received);
        CHECK_RECEIVE(buffer, received < count ? received : count, type);
        from = next.MPI_SOURCE;
        tag = next.MPI_TAG;
    }
    return host_Recv(buffer, count, type, from, tag, comm, status);
}

MPI_INTERCEPTOR(Sendrecv, const void *sent, int send_count, MPI_Datatype send_type, int to, int send_tag,
                void *received, int receive_count, MPI_Datatype receive_type, int from, int receive_tag, MPI_Comm comm,
                MPI_Status *status)
{
    CHECK_SEND(sent, IF_REAL(to, send_count), send_type);
    CHECK_RECEIVE(received, IF_REAL(from, receive_count), receive_type);
    return host_Sendrecv(sent, send_count, send_type, to, send_tag, received, receive_count, receive_type, from,
                         receive_tag, comm, status);
}

MPI_INTERCEPTOR(Sendrecv_replace, void *buffer, int count, MPI_Datatype type, int to, int send_tag, int from,
                int receive_tag, MPI_Comm comm, MPI_Status *status)
{
    CHECK_RECEIVE(buffer, to != MPI_PROC_NULL ? count : IF_REAL(from, count), type);
    return host_Sendrecv_replace(buffer, count, type, to, send_tag, from, receive_tag, comm, status);
}

MPI_INTERCEPTOR(Waitall, int count, MPI_Request requests[], MPI_Status *statuses)
{
    const size_t length = count > 0 ? (size_t)count : 0;
    CHECK_WRITE(requests, length * sizeof *requests);
    if (statuses != MPI_STATUSES_IGNORE)
        CHECK_WRITE(statuses, length * sizeof *statuses);
    return host_Waitall(count, requests, statuses);
}

#define TRANSFER(name, qualifier, is_write)                                                                            \
    MPI_INTERCEPTOR(name, qualifier void *buffer, int count, MPI_Datatype type, int target, MPI_Aint displacement,     \
                    int target_count, MPI_Datatype target_type, MPI_Win window)                                        \
    {                                                                                                                  \
        faasm_asan_check_elements(buffer, 0, IF_REAL(target, count), type, is_write);                                  \
        return host_##name(buffer, count, type, target, displacement, target_count, target_type, window);              \
    }

TRANSFER(Put, const, false)
TRANSFER(Get, , true)
