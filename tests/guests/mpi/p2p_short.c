/* Short messages that wait for their receive take another way than others, and behave as those. */
#include "p2p.h"

#include <unistd.h>

#define WORLD MPI_COMM_WORLD

/* The rank sends to itself, so each message is there before its receive, and alone. */
static void one_by_one(void) {
    int three[3] = {1, 2, 3}, got[4] = {0, 0, 0, -1}, count = 0;
    MPI_Status status = {.MPI_ERROR = 77};
    OK(MPI_Send(three, 3, MPI_INT, rank, 5, WORLD));
    OK(MPI_Recv(got, 4, MPI_INT, rank, MPI_ANY_TAG, WORLD, &status));
    OK(MPI_Get_count(&status, MPI_INT, &count));
    CHECK(count == 3 && got[2] == 3 && got[3] == -1);
    CHECK(status.MPI_SOURCE == rank && status.MPI_TAG == 5 && status.MPI_ERROR == 77);

    got[2] = -1;
    OK(MPI_Send(three, 3, MPI_INT, rank, 5, WORLD));
    FAILS(MPI_ERR_TRUNCATE, MPI_Recv(got, 2, MPI_INT, rank, 5, WORLD, &status));
    CHECK(got[2] == -1);

    OK(MPI_Send(three, 1, MPI_INT, rank, 5, WORLD));
    FAILS(MPI_ERR_BUFFER, MPI_Recv((void *)0xfffffff0, 1, MPI_INT, rank, 5, WORLD, &status));
    FAILS(MPI_ERR_TAG, MPI_Send(three, 1, MPI_INT, rank, -3, WORLD));
    FAILS(MPI_ERR_BUFFER, MPI_Send(NULL, 1, MPI_INT, rank, 5, WORLD));

    struct { short value; int index; } pairs[2] = {{1, 2}, {3, 4}}, back[2];
    OK(MPI_Send(pairs, 2, MPI_SHORT_INT, rank, 6, WORLD));
    OK(MPI_Recv(back, 2, MPI_SHORT_INT, rank, MPI_ANY_TAG, WORLD, &status));
    OK(MPI_Get_count(&status, MPI_BYTE, &count));
    CHECK(count == 12 && status.MPI_TAG == 6 && back[1].value == 3 && back[1].index == 4);
}

/* Ranks in a communicator are not those of the world, and its messages are its own. */
static void in_reverse(void) {
    MPI_Comm reverse;
    OK(MPI_Comm_split(WORLD, 0, -rank, &reverse));
    const int me = size - 1 - rank, next = (me + 1) % size, before = (me + size - 1) % size;
    int got = -1;
    MPI_Status status;
    for (int turn = 0; turn < 200; turn++) {
        OK(MPI_Send(&turn, 1, MPI_INT, next, 1, reverse));
        if (turn % 50 == 0) usleep(1000);
        OK(MPI_Recv(&got, 1, MPI_INT, before, 1, reverse, &status));
        CHECK(got == turn && status.MPI_SOURCE == before);
    }
    OK(MPI_Send(&me, 1, MPI_INT, me, 2, reverse));
    OK(MPI_Send(&size, 1, MPI_INT, rank, 2, WORLD));
    OK(MPI_Recv(&got, 1, MPI_INT, rank, 2, WORLD, &status));
    CHECK(got == size);
    OK(MPI_Recv(&got, 1, MPI_INT, me, 2, reverse, &status));
    CHECK(got == me);
    OK(MPI_Comm_free(&reverse));
}

int main(int argc, char **argv) {
    begin(&argc, &argv);
    one_by_one();
    in_reverse();
    OK(MPI_Finalize());
    return 0;
}
