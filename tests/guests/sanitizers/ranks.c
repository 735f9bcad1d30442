// An MPI program for two ranks. Each case except `correct` passes a buffer that is too small.
#include <mpi.h>
#include <stdlib.h>

#include "cases.h"

static int rank;

static int *ints(int count) { return hide(calloc(count, sizeof(int))); }

// A column of a matrix with three rows and four columns.
static MPI_Datatype column(void)
{
    MPI_Datatype type;
    MPI_Type_vector(3, 1, 4, MPI_INT, &type);
    MPI_Type_commit(&type);
    return type;
}

CASE(correct)
{
    MPI_Request request;
    MPI_Isend(ints(2), 2, MPI_INT, 1 - rank, 0, MPI_COMM_WORLD, &request);
    MPI_Recv(ints(2), 100, MPI_INT, MPI_ANY_SOURCE, MPI_ANY_TAG, MPI_COMM_WORLD, MPI_STATUS_IGNORE);
    MPI_Waitall(1, &request, MPI_STATUSES_IGNORE);
    MPI_Send(ints(1), 100, MPI_INT, MPI_PROC_NULL, 0, MPI_COMM_WORLD);
    MPI_Bcast(ints(12) + 3, 1, column(), 0, MPI_COMM_WORLD);
    MPI_Gather(ints(3), 3, MPI_INT, ints(rank == 0 ? 6 : 1), 3, MPI_INT, 0, MPI_COMM_WORLD);
    MPI_Allreduce(MPI_IN_PLACE, ints(5), 5, MPI_INT, MPI_SUM, MPI_COMM_WORLD);

    int *exposed;
    MPI_Win window;
    MPI_Win_allocate(100 * sizeof(int), sizeof(int), MPI_INFO_NULL, MPI_COMM_WORLD, &exposed, &window);
    memset(exposed, 0, 100 * sizeof(int));
    MPI_Win_fence(0, window);
    MPI_Put(ints(4), 4, MPI_INT, 1 - rank, 96, 4, MPI_INT, window);
    MPI_Win_fence(0, window);
    MPI_Win_free(&window);

    char *allocated;
    MPI_Alloc_mem(1001, MPI_INFO_NULL, &allocated);
    memset(allocated, 0, 1001);
    MPI_Free_mem(allocated);
}

CASE(send) { MPI_Send(ints(4), 5, MPI_INT, 1 - rank, 0, MPI_COMM_WORLD); }
CASE(derived_type) { MPI_Send(ints(12) + 4, 1, column(), 1 - rank, 0, MPI_COMM_WORLD); }
CASE(allgather) { MPI_Allgather(ints(3), 3, MPI_INT, ints(3), 3, MPI_INT, MPI_COMM_WORLD); }

CASE(receive)
{
    MPI_Request request;
    MPI_Isend(ints(5), 5, MPI_INT, 0, 0, MPI_COMM_SELF, &request);
    MPI_Recv(ints(4), 100, MPI_INT, 0, 0, MPI_COMM_SELF, MPI_STATUS_IGNORE);
}

int main(int argc, char **argv)
{
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    const int code = run_case(argc, argv);
    MPI_Finalize();
    return code;
}
