/* Communication patterns that are hard to stop or to save. The arguments are the number of rounds, and
 * the name of a pattern. It needs at least three ranks. */
#include "check.h"

#include <unistd.h>

#define WORLD MPI_COMM_WORLD
#define IGNORE MPI_STATUS_IGNORE

/* This many integers need a rendezvous, also within a node. */
enum { LARGE = 20000 };

static int rank, size, left, right, rounds, outgoing[LARGE], incoming[2][LARGE];

/* Only two ranks have work, and the others finalize at once. */
static void idle(void) {
    for (int round = 0; round < rounds && (rank == 1 || rank == 2); round++) {
        int value = round + rank;
        MPI_Sendrecv_replace(&value, 1, MPI_INT, 3 - rank, 0, 3 - rank, 0, WORLD, IGNORE);
        CHECK(value == round + 3 - rank);
        usleep(1000);
    }
}

/* Persistent requests exchange halos, while a reduction is always in progress. */
static void halos(void) {
    MPI_Request requests[4], reductions[2] = { MPI_REQUEST_NULL, MPI_REQUEST_NULL };
    int sums[2];
    MPI_Send_init(outgoing, LARGE, MPI_INT, right, 0, WORLD, &requests[0]);
    MPI_Ssend_init(outgoing, 1, MPI_INT, left, 1, WORLD, &requests[1]);
    MPI_Recv_init(incoming[0], LARGE, MPI_INT, left, 0, WORLD, &requests[2]);
    MPI_Recv_init(incoming[1], 1, MPI_INT, MPI_ANY_SOURCE, 1, WORLD, &requests[3]);
    for (int round = 0, index; round < rounds; round++) {
        outgoing[0] = outgoing[LARGE - 1] = round + rank;
        sums[round % 2] = round;
        MPI_Startall(2, requests);
        MPI_Iallreduce(MPI_IN_PLACE, &sums[round % 2], 1, MPI_INT, MPI_SUM, WORLD, &reductions[round % 2]);
        MPI_Startall(2, requests + 2);
        MPI_Waitany(4, requests, &index, IGNORE);
        MPI_Waitall(4, requests, MPI_STATUSES_IGNORE);
        CHECK(incoming[0][LARGE - 1] == round + left && incoming[1][0] == round + right);
        MPI_Wait(&reductions[1 - round % 2], IGNORE);
        CHECK(round == 0 || sums[1 - round % 2] == (round - 1) * size);
    }
    MPI_Waitall(2, reductions, MPI_STATUSES_IGNORE);
    for (int i = 0; i < 4; i++) MPI_Request_free(&requests[i]);
}

/* The nonblocking consensus of sparse exchanges, in which no rank ever blocks. */
static void sparse(void) {
    for (int round = 0; round < rounds; round++) {
        MPI_Request request;
        MPI_Message message;
        int completed = 0, received = 0, flag, value;
        MPI_Issend(&round, 1, MPI_INT, (rank + round) % size, round % 2, WORLD, &request);
        while (completed < 2) {
            MPI_Improbe(MPI_ANY_SOURCE, round % 2, WORLD, &flag, &message, IGNORE);
            if (flag) MPI_Mrecv(&value, 1, MPI_INT, &message, IGNORE);
            received += flag;
            MPI_Test(&request, &flag, IGNORE);
            if (flag && ++completed == 1) MPI_Ibarrier(WORLD, &request);
        }
        CHECK(received == 1 && value == round);
    }
}

/* Each kind of epoch adds one to every element of the next rank's window. */
static void epochs(void) {
    MPI_Win window;
    MPI_Group all, origin, target;
    MPI_Request request;
    MPI_Comm_group(WORLD, &all);
    MPI_Group_incl(all, 1, &left, &origin);
    MPI_Group_incl(all, 1, &right, &target);
    MPI_Win_create(incoming[0], sizeof outgoing, sizeof(int), MPI_INFO_NULL, WORLD, &window);
    for (int i = 0; i < LARGE; i++) outgoing[i] = 1;
    for (int round = 0; round < rounds; round++) {
        MPI_Win_fence(0, window);
        MPI_Accumulate(outgoing, LARGE, MPI_INT, right, 0, LARGE, MPI_INT, MPI_SUM, window);
        MPI_Win_fence(MPI_MODE_NOSUCCEED, window);
        MPI_Win_post(origin, 0, window);
        MPI_Win_start(target, 0, window);
        MPI_Accumulate(outgoing, LARGE, MPI_INT, right, 0, LARGE, MPI_INT, MPI_SUM, window);
        MPI_Win_complete(window);
        MPI_Win_wait(window);
        MPI_Barrier(WORLD);
        MPI_Win_lock_all(0, window);
        MPI_Rget_accumulate(outgoing, LARGE, MPI_INT, incoming[1], LARGE, MPI_INT, right, 0, LARGE, MPI_INT,
                            MPI_SUM, window, &request);
        MPI_Wait(&request, IGNORE);
        CHECK(incoming[1][0] == 3 * round + 2 && incoming[1][LARGE - 1] == 3 * round + 2);
        MPI_Win_unlock_all(window);
        MPI_Barrier(WORLD);
    }
    MPI_Win_free(&window);
}

/* All ranks compete for the lock of a counter. */
static void counter(void) {
    MPI_Win window;
    MPI_Win_create(incoming, sizeof(int), sizeof(int), MPI_INFO_NULL, WORLD, &window);
    for (int round = 0, value; round < rounds; round++) {
        MPI_Win_lock(MPI_LOCK_EXCLUSIVE, 0, 0, window);
        MPI_Get(&value, 1, MPI_INT, 0, 0, 1, MPI_INT, window);
        MPI_Win_flush(0, window);
        value++;
        MPI_Put(&value, 1, MPI_INT, 0, 0, 1, MPI_INT, window);
        MPI_Win_unlock(0, window);
    }
    MPI_Win_free(&window);
    CHECK(rank > 0 || incoming[0][0] == rounds * size);
}

/* Rank 0 broadcasts to rank 1 without waiting, and that rank consults the others about each value. */
static void ahead(void) {
    MPI_Comm pair, others;
    MPI_Comm_split(WORLD, rank < 2, 0, &pair);
    MPI_Comm_split(WORLD, rank > 0, 0, &others);
    for (int round = 0; round < rounds; round++) {
        int value = rank == 0 ? round : 0;
        if (rank < 2) MPI_Bcast(&value, 1, MPI_INT, 0, pair);
        if (rank > 0) MPI_Allreduce(MPI_IN_PLACE, &value, 1, MPI_INT, MPI_SUM, others);
        CHECK(value == round);
        if (round % 5000 == 4999) MPI_Barrier(WORLD);
    }
}

int main(int argc, char **argv) {
    const char *names[] = { "idle", "halos", "sparse", "epochs", "counter", "ahead", NULL };
    void (*patterns[])(void) = { idle, halos, sparse, epochs, counter, ahead };
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(WORLD, &rank);
    MPI_Comm_size(WORLD, &size);
    left = (rank + size - 1) % size, right = (rank + 1) % size, rounds = atoi(argv[1]);
    int index = 0;
    while (strcmp(names[index], argv[2]) != 0) CHECK(names[++index]);
    patterns[index]();
    return MPI_Finalize();
}
