/* Holds every kind of MPI state while it passes messages around a ring, and then checks that state.
 * Prints a sum whose bits depend on the order of its reductions. Arguments: the number of rounds,
 * and the path of a file that all ranks share. Without that, each rank has its own file. */
#include "check.h"

enum { LARGE = 40000, SMALL = 3000, BURST = 30 };
enum { EAGER = 1, SYNCHRONOUS, RENDEZVOUS, BUFFERED, POSTED, CANCELLED, RING };

static int rank, size, left, right, key, deleted;
static MPI_Comm ring;
static int outgoing[2 * LARGE], incoming[LARGE], posted[2];
static char attached[sizeof incoming + MPI_BSEND_OVERHEAD];
static MPI_Request pending[4], cancelled;

static int on_delete(MPI_Comm comm, int keyval, void *value, void *extra) {
    deleted = *(int *)value;
    return MPI_SUCCESS;
}

static void add(void *in, void *inout, int *count, MPI_Datatype *type) {
    *(int *)inout += *(int *)in;
}

/* The burst exceeds the credit between nodes, and the datatype outlives its handle. */
static void start_messages(void) {
    MPI_Datatype even;
    for (int i = 0; i < 2 * LARGE; i++) outgoing[i] = rank + i;
    MPI_Type_vector(LARGE, 1, 2, MPI_INT, &even);
    MPI_Type_commit(&even);
    MPI_Buffer_attach(attached, sizeof attached);
    MPI_Irecv(&posted[0], 1, MPI_INT, MPI_ANY_SOURCE, POSTED, ring, &pending[0]);
    MPI_Irecv(&posted[1], 1, MPI_INT, left, POSTED, ring, &pending[1]);
    MPI_Issend(outgoing, 1, MPI_INT, right, SYNCHRONOUS, ring, &pending[2]);
    MPI_Issend(outgoing, 1, MPI_INT, right, CANCELLED, ring, &cancelled);
    MPI_Isend(outgoing, 1, even, right, RENDEZVOUS, ring, &pending[3]);
    MPI_Type_free(&even);
    MPI_Bsend(outgoing, LARGE, MPI_INT, right, BUFFERED, ring);
    for (int i = 0; i < BURST; i++) MPI_Send(outgoing + i, SMALL, MPI_INT, right, EAGER, ring);
}

static void expect(int tag, int count, int first, int stride) {
    MPI_Status status;
    MPI_Recv(incoming, count, MPI_INT, left, MPI_ANY_TAG, ring, &status);
    CHECK(status.MPI_TAG == tag);
    for (int i = 0; i < count; i++) CHECK(incoming[i] == left + first + i * stride);
}

static void finish_messages(void) {
    MPI_Status status;
    int flag;
    MPI_Test(&pending[2], &flag, &status);
    CHECK(!flag);
    MPI_Cancel(&cancelled);
    MPI_Wait(&cancelled, &status);
    MPI_Test_cancelled(&status, &flag);
    CHECK(flag);
    MPI_Barrier(ring);
    expect(SYNCHRONOUS, 1, 0, 1);
    expect(RENDEZVOUS, LARGE, 0, 2);
    expect(BUFFERED, LARGE, 0, 1);
    for (int i = 0; i < BURST; i++) expect(EAGER, SMALL, i, 1);
    for (int i = 0; i < 2; i++) MPI_Send(outgoing + i, 1, MPI_INT, right, POSTED, ring);
    MPI_Waitall(4, pending, MPI_STATUSES_IGNORE);
    CHECK(posted[0] == left && posted[1] == left + 1);
}

int main(int argc, char **argv) {
    int rounds = argc > 1 ? atoi(argv[1]) : 100, one = 1, count, neighbours, *shared, *counter;
    MPI_Comm node;
    MPI_Op op;
    MPI_Request persistent;
    MPI_Win shared_window, window;
    MPI_File file;
    MPI_Offset position;
    MPI_Aint bytes;
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    MPI_Comm_size(MPI_COMM_WORLD, &size);
    MPI_Cart_create(MPI_COMM_WORLD, 1, &size, &one, 0, &ring);
    MPI_Cart_shift(ring, 0, 1, &left, &right);
    MPI_Comm_create_keyval(MPI_COMM_NULL_COPY_FN, on_delete, &key, NULL);
    MPI_Comm_set_attr(ring, key, &one);
    MPI_Comm_free_keyval(&key);
    MPI_Op_create(add, 1, &op);
    MPI_Allreduce_init(&one, &count, 1, MPI_INT, op, ring, MPI_INFO_NULL, &persistent);

    MPI_Comm_split_type(ring, MPI_COMM_TYPE_SHARED, 0, MPI_INFO_NULL, &node);
    MPI_Comm_size(node, &neighbours);
    MPI_Win_allocate_shared(sizeof(int), 1, MPI_INFO_NULL, node, &shared, &shared_window);
    MPI_Win_allocate(sizeof(int), 1, MPI_INFO_NULL, ring, &counter, &window);
    *shared = *counter = 0;
    MPI_Barrier(ring);
    int mode = MPI_MODE_CREATE | MPI_MODE_RDWR, writers = argc > 2 ? size : 1;
    MPI_File_set_errhandler(MPI_FILE_NULL, MPI_ERRORS_ARE_FATAL);
    MPI_File_open(argc > 2 ? ring : MPI_COMM_SELF, argc > 2 ? argv[2] : "rounds", mode,
                  MPI_INFO_NULL, &file);
    MPI_File_set_view(file, 8, MPI_INT, MPI_INT, "external32", MPI_INFO_NULL);
    start_messages();

    double sum = 1, time = MPI_Wtime();
    for (int round = 0; round < rounds; round++) {
        int value = round;
        MPI_Sendrecv_replace(&value, 1, MPI_INT, right, RING, left, RING, ring, MPI_STATUS_IGNORE);
        CHECK(value == round);
        MPI_Start(&persistent);
        MPI_Win_lock(MPI_LOCK_EXCLUSIVE, 0, 0, window);
        MPI_Get(&value, 1, MPI_INT, 0, 0, 1, MPI_INT, window);
        MPI_Win_flush(0, window);
        value++;
        MPI_Put(&value, 1, MPI_INT, 0, 0, 1, MPI_INT, window);
        MPI_Win_unlock(0, window);
        MPI_Wait(&persistent, MPI_STATUS_IGNORE);
        CHECK(count == size);
        double part = rank == 1 ? round : rank == 0 ? 1e17 : -1e17 / (size - 2);
        MPI_Allreduce(MPI_IN_PLACE, &part, 1, MPI_DOUBLE, MPI_SUM, ring);
        sum += part;
        *shared += 1;
        MPI_File_write_ordered(file, &round, 1, MPI_INT, MPI_STATUS_IGNORE);
        CHECK(MPI_Wtime() >= time);
        time = MPI_Wtime();
    }

    finish_messages();
    CHECK(*counter == (rank == 0 ? rounds * size : 0));
    MPI_Win_shared_query(shared_window, 0, &bytes, &count, &shared);
    for (int i = 0; i < neighbours; i++) CHECK(shared[i] == rounds);
    MPI_File_get_position_shared(file, &position);
    CHECK(position == rounds * writers && position <= LARGE);
    MPI_File_read_all(file, incoming, rounds * writers, MPI_INT, MPI_STATUS_IGNORE);
    for (int i = 0; i < position; i++) CHECK(incoming[i] == i / writers);
    MPI_File_close(&file);
    MPI_Win_free(&window);
    MPI_Win_free(&shared_window);
    MPI_Request_free(&persistent);
    MPI_Comm_free(&ring);
    CHECK(deleted == 1);
    printf("%a\n", sum);
    return MPI_Finalize();
}
