/* Ranks exit as early as the standard allows, in the way that the argument selects. */
#include "check.h"

#include <unistd.h>
#include <mpi-ext.h>

#define WORLD MPI_COMM_WORLD
#define IGNORE MPI_STATUS_IGNORE

/* LARGE needs a rendezvous, and FLOOD messages of SMALL bytes exceed a sender's credit. */
enum { SMALL = 8192, LARGE = 100000, FLOOD = 40 };
static char data[LARGE];
static int rank, size;

/* Gives the other ranks time to exit. The outcome must not depend on whether they do. */
static void lag(void) { usleep(100000); }

static int length_for(int receiver) { return (int[]){ 0, 4, LARGE }[receiver / 3 % 3]; }

static void synchronous(void)
{
    if (rank > 0)
        MPI_Recv(data, LARGE, MPI_BYTE, 0, 0, WORLD, IGNORE);
    for (int to = 1; rank == 0 && to < size; to++)
        MPI_Ssend(data, length_for(to), MPI_BYTE, to, 0, WORLD);
}

/* The even ranks also free a receive that never matches. */
static void freed(void)
{
    MPI_Request request;
    if (rank % 2 == 0) {
        MPI_Irecv(NULL, 0, MPI_BYTE, MPI_ANY_SOURCE, 1, WORLD, &request);
        MPI_Request_free(&request);
    }
    if (rank == 0) {
        lag();
        synchronous();
    } else {
        MPI_Irecv(data, LARGE, MPI_BYTE, 0, 0, WORLD, &request);
        MPI_Request_free(&request);
    }
}

static void cancelled(void)
{
    MPI_Request requests[size];
    for (int to = 1; rank == 0 && to < size; to++)
        MPI_Issend(data, length_for(to), MPI_BYTE, to, 0, WORLD, &requests[to]);
    MPI_Barrier(WORLD);
    for (int to = 1; rank == 0 && to < size; to++) {
        MPI_Status status;
        int is_cancelled;
        if (to == size / 2)
            lag();
        MPI_Cancel(&requests[to]);
        MPI_Wait(&requests[to], &status);
        MPI_Test_cancelled(&status, &is_cancelled);
        CHECK(is_cancelled);
    }
}

/* Each rank waits for a neighbour that exits because of the revocation. */
static void revoked(void)
{
    MPI_Comm_set_errhandler(WORLD, MPI_ERRORS_RETURN);
    MPI_Barrier(WORLD);
    if (rank == 0)
        MPIX_Comm_revoke(WORLD);
    const int source = (rank + 1 + rank % 2) % size;
    FAILS(MPIX_ERR_REVOKED, MPI_Recv(NULL, 0, MPI_BYTE, source, 0, WORLD, IGNORE));
}

static int session(void)
{
    MPI_Session session;
    MPI_Group group;
    MPI_Comm comm;
    MPI_Session_init(MPI_INFO_NULL, MPI_ERRORS_ARE_FATAL, &session);
    MPI_Group_from_session_pset(session, "mpi://WORLD", &group);
    MPI_Comm_create_from_group(group, "exits", MPI_INFO_NULL, MPI_ERRORS_ARE_FATAL, &comm);
    MPI_Comm_rank(comm, &rank);
    if (rank == 0)
        lag();
    for (int tag = 0; tag < FLOOD; tag++) {
        if (rank == 0)
            MPI_Recv(data, SMALL, MPI_BYTE, 1, tag, comm, IGNORE);
        if (rank == 1)
            MPI_Send(data, SMALL, MPI_BYTE, 0, tag, comm);
    }
    MPI_Comm_free(&comm);
    MPI_Group_free(&group);
    return MPI_Session_finalize(&session);
}

int main(int argc, char **argv)
{
    if (strcmp(argv[1], "session") == 0)
        return session();
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(WORLD, &rank);
    MPI_Comm_size(WORLD, &size);
    if (strcmp(argv[1], "synchronous") == 0)
        synchronous();
    else if (strcmp(argv[1], "freed") == 0)
        freed();
    else if (strcmp(argv[1], "cancelled") == 0)
        cancelled();
    else
        revoked();
    return MPI_Finalize();
}
