/* The performance variables of MPI_T. Needs two ranks. */
#include "check.h"

static MPI_T_pvar_session session;

static MPI_T_pvar_handle open_variable(const char *name, int class, MPI_Comm comm, int elements) {
    int index, count;
    MPI_T_pvar_handle handle;
    CHECK(MPI_T_pvar_get_index(name, MPI_T_PVAR_CLASS_TIMER, &index) == MPI_T_ERR_INVALID_NAME);
    CHECK(MPI_T_pvar_get_index(name, class, &index) == MPI_SUCCESS);
    CHECK(MPI_T_pvar_handle_alloc(session, index, &comm, &handle, &count) == MPI_SUCCESS);
    CHECK(count == elements);
    return handle;
}

static unsigned long long counter(MPI_T_pvar_handle handle) {
    unsigned long long value;
    CHECK(MPI_T_pvar_read(session, handle, &value) == MPI_SUCCESS);
    return value;
}

static unsigned level(MPI_T_pvar_handle handle) {
    unsigned values[2] = {0, 77};
    CHECK(MPI_T_pvar_read(session, handle, values) == MPI_SUCCESS && values[1] == 77);
    return values[0];
}

static void exchange(int peer, int bytes) {
    static char out[100000], in[100000];
    MPI_Sendrecv(out, bytes, MPI_BYTE, peer, 0, in, bytes, MPI_BYTE, peer, 0, MPI_COMM_WORLD,
                 MPI_STATUS_IGNORE);
}

static void check_traffic(int rank) {
    int peer = 1 - rank;
    MPI_Comm reversed;
    MPI_Comm_split(MPI_COMM_WORLD, 0, -rank, &reversed);
    MPI_T_pvar_handle
        messages = open_variable("messages_sent", MPI_T_PVAR_CLASS_COUNTER, MPI_COMM_NULL, 1),
        bytes = open_variable("bytes_sent", MPI_T_PVAR_CLASS_AGGREGATE, MPI_COMM_NULL, 1),
        by_rank = open_variable("bytes_sent_to", MPI_T_PVAR_CLASS_AGGREGATE, reversed, 2);
    exchange(peer, 1);
    CHECK(counter(messages) == 0);

    CHECK(MPI_T_pvar_start(session, MPI_T_PVAR_ALL_HANDLES) == MPI_SUCCESS);
    exchange(peer, 8);
    exchange(peer, 100000);
    CHECK(counter(messages) == 2 && counter(bytes) == 100008);
    CHECK(MPI_T_pvar_stop(session, bytes) == MPI_SUCCESS);
    exchange(peer, 10);
    CHECK(MPI_T_pvar_start(session, bytes) == MPI_SUCCESS);
    exchange(peer, 2);
    CHECK(counter(messages) == 4 && counter(bytes) == 100010);

    unsigned long long values[2], start = 1ULL << 40;
    CHECK(MPI_T_pvar_readreset(session, by_rank, values) == MPI_SUCCESS);
    CHECK(values[rank] == 100020 && values[peer] == 0);
    CHECK(MPI_T_pvar_reset(session, messages) == MPI_SUCCESS);
    CHECK(MPI_T_pvar_write(session, bytes, &start) == MPI_SUCCESS);
    exchange(peer, 5);
    CHECK(MPI_T_pvar_read(session, by_rank, values) == MPI_SUCCESS && values[rank] == 5);
    CHECK(counter(messages) == 1 && counter(bytes) == start + 5);

    MPI_T_pvar_session other;
    CHECK(MPI_T_pvar_session_create(&other) == MPI_SUCCESS);
    CHECK(MPI_T_pvar_read(other, bytes, values) == MPI_T_ERR_INVALID_HANDLE);
    CHECK(MPI_T_pvar_session_free(&other) == MPI_SUCCESS && other == MPI_T_PVAR_SESSION_NULL);
    CHECK(MPI_T_pvar_start(other, bytes) == MPI_T_ERR_INVALID_SESSION);
    CHECK(MPI_T_pvar_read(session, MPI_T_PVAR_ALL_HANDLES, values) == MPI_T_ERR_INVALID_HANDLE);
    CHECK(MPI_T_pvar_handle_free(session, &bytes) == MPI_SUCCESS);
    CHECK(bytes == MPI_T_PVAR_HANDLE_NULL);
    MPI_Comm_free(&reversed);
}

/* Runs before any other communication, so that the queues hold nothing else. */
static void check_queues(int rank) {
    MPI_T_pvar_handle
        posted = open_variable("posted_recvq_length", MPI_T_PVAR_CLASS_LEVEL, MPI_COMM_NULL, 1),
        unexpected =
            open_variable("unexpected_recvq_length", MPI_T_PVAR_CLASS_LEVEL, MPI_COMM_NULL, 1);
    CHECK(MPI_T_pvar_start(session, posted) == MPI_T_ERR_PVAR_NO_STARTSTOP);
    CHECK(MPI_T_pvar_reset(session, posted) == MPI_T_ERR_PVAR_NO_WRITE);
    int values[5] = {0};
    if (rank == 1) {
        for (int tag = 0; tag < 3; tag++) MPI_Send(values, 1, MPI_INT, 0, tag, MPI_COMM_WORLD);
        MPI_Recv(values, 1, MPI_INT, 0, 0, MPI_COMM_WORLD, MPI_STATUS_IGNORE);
        for (int tag = 3; tag < 5; tag++) MPI_Send(values, 1, MPI_INT, 0, tag, MPI_COMM_WORLD);
        MPI_Recv(values, 1, MPI_INT, 0, 0, MPI_COMM_WORLD, MPI_STATUS_IGNORE);
        return;
    }
    MPI_Request requests[5];
    MPI_Probe(1, 2, MPI_COMM_WORLD, MPI_STATUS_IGNORE);
    CHECK(level(unexpected) == 3 && level(posted) == 0);
    for (int tag = 0; tag < 5; tag++) {
        MPI_Irecv(&values[tag], 1, MPI_INT, 1, tag, MPI_COMM_WORLD, &requests[tag]);
    }
    CHECK(level(unexpected) == 0 && level(posted) == 2);
    MPI_Send(&rank, 1, MPI_INT, 1, 0, MPI_COMM_WORLD);
    MPI_Waitall(5, requests, MPI_STATUSES_IGNORE);
    CHECK(level(unexpected) == 0 && level(posted) == 0);
    MPI_Send(&rank, 1, MPI_INT, 1, 0, MPI_COMM_WORLD);
}

int main(int argc, char **argv) {
    int provided, rank, class;
    CHECK(MPI_T_init_thread(MPI_THREAD_SINGLE, &provided) == MPI_SUCCESS);
    CHECK(MPI_T_pvar_session_create(&session) == MPI_SUCCESS);
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    check_queues(rank);
    check_traffic(rank);
    CHECK(MPI_Error_class(MPI_T_ERR_INVALID_NAME, &class) == MPI_SUCCESS);
    CHECK(class == MPI_T_ERR_INVALID_NAME);
    MPI_Finalize();
    CHECK(MPI_T_pvar_session_free(&session) == MPI_SUCCESS);
    CHECK(MPI_T_finalize() == MPI_SUCCESS);
    return 0;
}
