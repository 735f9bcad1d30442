/* Small blocking collectives, and the cases in which some ranks' data is small and others' is not. */
#include "check.h"

#include <unistd.h>

#define MAX_RANKS 40
#define MAX_COUNT 300

static int rank, size;
static int in[MAX_RANKS * MAX_COUNT], out[MAX_RANKS * MAX_COUNT];

/* Senders run ahead of a late receiver, for more collectives than they can buffer. */
static void run_ahead(MPI_Comm comm) {
    const int late = size - 1, rounds = 70;
    if (rank == late) usleep(20000);
    for (int round = 0; round < rounds; round++) {
        int value = rank == 0 ? round : -1;
        MPI_Bcast(&value, 1, MPI_INT, 0, comm);
        CHECK(value == round);
    }
    if (rank == late) usleep(20000);
    for (int round = 0; round < rounds; round++) {
        int value = round + rank, sum = -1;
        MPI_Reduce(&value, &sum, 1, MPI_INT, MPI_SUM, late, comm);
        CHECK(rank != late || sum == round * size + size * (size - 1) / 2);
    }
}

/* Blocks of `len` bytes need not start or end at a word. */
static void move_bytes(int len, MPI_Comm comm) {
    unsigned char *from = (unsigned char *)in, *to = (unsigned char *)out;
    const int root = len % size;
    for (int at = 0; at < size * len; at++) from[at] = (unsigned char)(rank * 31 + at);
    to[size * len] = 0xee;
    MPI_Alltoall(from, len, MPI_BYTE, to, len, MPI_BYTE, comm);
    for (int at = 0; at < size * len; at++)
        CHECK(to[at] == (unsigned char)(at / len * 31 + rank * len + at % len));
    MPI_Alltoall(MPI_IN_PLACE, 0, MPI_DATATYPE_NULL, to, len, MPI_BYTE, comm);
    CHECK(memcmp(from, to, (size_t)(size * len)) == 0);
    MPI_Scatter(from, len, MPI_BYTE, to, len, MPI_BYTE, root, comm);
    for (int at = 0; at < len; at++) CHECK(to[at] == (unsigned char)(root * 31 + rank * len + at));
    MPI_Gather(rank == root ? MPI_IN_PLACE : to, len, MPI_BYTE, from, len, MPI_BYTE, root, comm);
    for (int at = 0; at < size * len; at++) CHECK(from[at] == (unsigned char)(rank * 31 + at));
    MPI_Allgather(from, len, MPI_BYTE, to, len, MPI_BYTE, comm);
    for (int at = 0; at < size * len; at++)
        CHECK(to[at] == (unsigned char)(at / len * 31 + at % len));
    CHECK(to[size * len] == 0xee);
}

/* One rank has a large block, and only some use a derived datatype. */
static void differ_between_ranks(MPI_Comm comm) {
    int counts[MAX_RANKS], displacements[MAX_RANKS];
    for (int other = 0; other < size; other++) {
        counts[other] = other == size / 2 ? MAX_COUNT : other % 3;
        displacements[other] = other * MAX_COUNT;
    }
    for (int at = 0; at < MAX_COUNT; at++) in[at] = rank * 1000 + at;
    MPI_Allgatherv(in, counts[rank], MPI_INT, out, counts, displacements, MPI_INT, comm);
    for (int other = 0; other < size; other++)
        for (int at = 0; at < counts[other]; at++)
            CHECK(out[other * MAX_COUNT + at] == other * 1000 + at);
    MPI_Datatype strided;
    MPI_Type_vector(3, 1, 2, MPI_INT, &strided);
    MPI_Type_commit(&strided);
    MPI_Bcast(in, rank % 2 ? 3 : 1, rank % 2 ? MPI_INT : strided, 0, comm);
    CHECK(rank % 2 ? in[1] == 2 && in[2] == 4 : in[1] == rank * 1000 + 1 && in[4] == 4);
    MPI_Type_free(&strided);
}

/* In each round, one rank is late or has a derived datatype, so that the ranks take different paths. */
static void mix_paths(MPI_Comm comm) {
    MPI_Datatype pair;
    MPI_Type_contiguous(2, MPI_INT, &pair);
    MPI_Type_commit(&pair);
    for (int round = 0; round < 600; round++) {
        const int is_odd_one = round / 4 % size == rank, root = round / 7 % size;
        const int count = is_odd_one ? 1 : 2;
        const MPI_Datatype type = is_odd_one ? pair : MPI_INT;
        int own[2] = {round + rank, -rank};
        if (is_odd_one && round % 29 == 0) usleep(1000);
        if (round % 4 == 0) {
            MPI_Allreduce(own, out, 2, MPI_INT, MPI_SUM, comm);
            CHECK(out[0] == round * size + size * (size - 1) / 2 && out[1] == round * size - out[0]);
        } else if (round % 4 == 1) {
            MPI_Bcast(own, count, type, root, comm);
            CHECK(own[0] == round + root && own[1] == -root);
        } else if (round % 4 == 2) {
            out[2 * size] = -1;
            MPI_Allgather(own, count, type, out, count, type, comm);
            for (int other = 0; other < size; other++)
                CHECK(out[2 * other] == round + other && out[2 * other + 1] == -other);
            CHECK(out[2 * size] == -1);
        } else {
            MPI_Barrier(comm);
        }
    }
    MPI_Type_free(&pair);
}

/* A sum that depends on the order of its operands has the same bits on all ranks and in all forms. */
static void reduce_reproducibly(MPI_Comm comm) {
    double own = (rank % 2 ? -1e16 : 1e16) / (rank + 3) + 0.1 * rank, sum = own, later;
    double sums[MAX_RANKS];
    MPI_Request request;
    MPI_Iallreduce(&own, &later, 1, MPI_DOUBLE, MPI_SUM, comm, &request);
    MPI_Allreduce(MPI_IN_PLACE, &sum, 1, MPI_DOUBLE, MPI_SUM, comm);
    MPI_Allgather(&sum, 1, MPI_DOUBLE, sums, 1, MPI_DOUBLE, comm);
    MPI_Wait(&request, MPI_STATUS_IGNORE);
    for (int other = 0; other < size; other++) CHECK(sums[other] == later);
    struct {
        double value;
        int index;
    } pairs[2] = {{rank / 2, rank}, {-rank, rank}};
    MPI_Allreduce(MPI_IN_PLACE, pairs, 2, MPI_DOUBLE_INT, MPI_MINLOC, comm);
    CHECK(pairs[0].value == 0 && pairs[0].index == 0);
    CHECK(pairs[1].value == 1 - size && pairs[1].index == size - 1);
}

/* A synchronous send completes while its receiver waits in a barrier. */
static void progress_in_barrier(MPI_Comm comm) {
    int received = -1;
    MPI_Request request;
    MPI_Irecv(&received, 1, MPI_INT, (rank + size - 1) % size, 0, comm, &request);
    MPI_Ssend(&rank, 1, MPI_INT, (rank + 1) % size, 0, comm);
    MPI_Barrier(comm);
    MPI_Wait(&request, MPI_STATUS_IGNORE);
    CHECK(received == (rank + size - 1) % size);
}

/* A count that is small on some ranks and large on others is an error, and blocks no rank. */
static void mismatch_counts(MPI_Comm comm) {
    MPI_Comm_set_errhandler(comm, MPI_ERRORS_RETURN);
    for (int odd = 0; odd < 2; odd++) {
        for (int is_large = 0; is_large < 2; is_large++) {
            const int count = (rank == odd) == is_large ? MAX_COUNT : 1;
            FAILS(MPI_ERR_COUNT, MPI_Allreduce(in, out, count, MPI_INT, MPI_SUM, comm));
            const int code = MPI_Reduce(in, out, count, MPI_INT, MPI_SUM, 0, comm);
            if (rank == 0) FAILS(MPI_ERR_COUNT, code);
            CHECK(MPI_Barrier(comm) == MPI_SUCCESS);
        }
    }
}

/* More communicators than can have cells at once. */
static void use_many_communicators(void) {
    static MPI_Comm comms[300];
    for (int at = 0; at < 300; at++) {
        int sum = at;
        MPI_Comm_dup(MPI_COMM_WORLD, &comms[at]);
        MPI_Allreduce(MPI_IN_PLACE, &sum, 1, MPI_INT, MPI_SUM, comms[at]);
        CHECK(sum == at * size);
    }
    for (int at = 0; at < 300; at++) {
        MPI_Barrier(comms[at]);
        MPI_Comm_free(&comms[at]);
    }
}

int main(int argc, char **argv) {
    static const int lens[] = {0, 1, 7, 8, 13, 49, 341, 342, 512, 513, 1024, 1025};
    MPI_Comm reversed;
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    MPI_Comm_split(MPI_COMM_WORLD, 0, -rank, &reversed);
    MPI_Comm_rank(reversed, &rank);
    MPI_Comm_size(reversed, &size);
    CHECK(size >= 2 && size <= MAX_RANKS);
    run_ahead(reversed);
    for (size_t at = 0; at < sizeof lens / sizeof *lens; at++) move_bytes(lens[at], reversed);
    differ_between_ranks(reversed);
    mix_paths(reversed);
    reduce_reproducibly(reversed);
    progress_in_barrier(reversed);
    mismatch_counts(reversed);
    if (size <= 3) use_many_communicators();
    MPI_Finalize();
    return 0;
}
