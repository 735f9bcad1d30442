/* The error classes of invalid one-sided calls, on at least three ranks. Other implementations
 * detect only some of these. */
#include "rma.h"

enum { CELLS = 50000 };
static int data[CELLS + 1];

static void creation(void)
{
    MPI_Win win = MPI_WIN_NULL;
    void *base;
    FAILS(MPI_ERR_WIN, MPI_Win_free(&win));
    FAILS(MPI_ERR_COMM, MPI_Win_create(data, 4, 1, MPI_INFO_NULL, MPI_COMM_NULL, &win));
    FAILS(MPI_ERR_SIZE, MPI_Win_create(data, -1, 1, MPI_INFO_NULL, MPI_COMM_WORLD, &win));
    FAILS(MPI_ERR_DISP, MPI_Win_create(data, 4, 0, MPI_INFO_NULL, MPI_COMM_WORLD, &win));
    FAILS(MPI_ERR_BASE, MPI_Win_create(data, 0x7fffffff, 1, MPI_INFO_NULL, MPI_COMM_WORLD, &win));
    /* One rank is out of memory, and the call fails on all. */
    const MPI_Aint bytes = rank == 0 ? 0x7fffffff : 8;
    FAILS(MPI_ERR_NO_MEM, MPI_Win_allocate(bytes, 1, MPI_INFO_NULL, MPI_COMM_WORLD, &base, &win));
    MPI_Comm node;
    int node_size;
    MPI_Comm_split_type(MPI_COMM_WORLD, MPI_COMM_TYPE_SHARED, 0, MPI_INFO_NULL, &node);
    MPI_Comm_size(node, &node_size);
    FAILS(node_size == size ? MPI_ERR_NO_MEM : MPI_ERR_RMA_SHARED,
        MPI_Win_allocate_shared(0x7fffffff, 1, MPI_INFO_NULL, MPI_COMM_WORLD, &base, &win));
    CHECK(win == MPI_WIN_NULL);
}

static int put(MPI_Win win, int target) { return MPI_Put(data, 1, MPI_INT, target, 0, 1, MPI_INT, win); }

static void synchronisation(MPI_Win win)
{
    MPI_Request request;
    int flag;
    FAILS(MPI_ERR_RMA_SYNC, put(win, right));
    FAILS(MPI_ERR_RMA_SYNC, MPI_Win_unlock(right, win));
    FAILS(MPI_ERR_RMA_SYNC, MPI_Win_unlock_all(win));
    FAILS(MPI_ERR_RMA_SYNC, MPI_Win_flush(right, win));
    FAILS(MPI_ERR_RMA_SYNC, MPI_Win_flush_all(win));
    FAILS(MPI_ERR_RMA_SYNC, MPI_Win_complete(win));
    FAILS(MPI_ERR_RMA_SYNC, MPI_Win_wait(win));
    FAILS(MPI_ERR_RMA_SYNC, MPI_Win_test(win, &flag));
    FAILS(MPI_ERR_LOCKTYPE, MPI_Win_lock(0, right, 0, win));
    FAILS(MPI_ERR_RANK, MPI_Win_lock(MPI_LOCK_SHARED, size, 0, win));
    FAILS(MPI_ERR_ASSERT, MPI_Win_lock(MPI_LOCK_SHARED, right, MPI_MODE_NOPUT, win));
    FAILS(MPI_ERR_ASSERT, MPI_Win_fence(MPI_MODE_NOCHECK, win));
    FAILS(MPI_ERR_GROUP, MPI_Win_post(MPI_GROUP_NULL, 0, win));
    FAILS(MPI_ERR_RMA_FLAVOR, MPI_Win_attach(win, data, 4));
    FAILS(MPI_ERR_KEYVAL, MPI_Win_set_attr(win, MPI_WIN_SIZE, NULL));

    FAILS(MPI_SUCCESS, MPI_Win_lock(MPI_LOCK_SHARED, right, 0, win));
    FAILS(MPI_ERR_RMA_SYNC, MPI_Win_lock(MPI_LOCK_SHARED, right, 0, win));
    FAILS(MPI_ERR_RMA_SYNC, MPI_Win_lock_all(0, win));
    FAILS(MPI_ERR_RMA_SYNC, MPI_Win_fence(0, win));
    FAILS(MPI_ERR_RMA_SYNC, MPI_Win_start(MPI_GROUP_EMPTY, 0, win));
    FAILS(MPI_ERR_RMA_SYNC, MPI_Win_free(&win));
    FAILS(size > 1 ? MPI_ERR_RMA_SYNC : MPI_SUCCESS, put(win, rank));
    FAILS(MPI_SUCCESS, MPI_Win_unlock(right, win));

    FAILS(MPI_SUCCESS, MPI_Win_post(MPI_GROUP_EMPTY, 0, win));
    FAILS(MPI_SUCCESS, MPI_Win_start(MPI_GROUP_EMPTY, 0, win));
    FAILS(MPI_ERR_RMA_SYNC, put(win, right));
    FAILS(MPI_ERR_RMA_SYNC, MPI_Win_post(MPI_GROUP_EMPTY, 0, win));
    FAILS(MPI_ERR_RMA_SYNC, MPI_Win_lock(MPI_LOCK_SHARED, right, 0, win));
    FAILS(MPI_SUCCESS, MPI_Win_complete(win));
    FAILS(MPI_ERR_RMA_SYNC, MPI_Win_free(&win));
    FAILS(MPI_SUCCESS, MPI_Win_wait(win));

    FAILS(MPI_SUCCESS, MPI_Win_fence(0, win));
    FAILS(MPI_ERR_RMA_SYNC, MPI_Rget(data, 1, MPI_INT, right, 0, 1, MPI_INT, win, &request));
    FAILS(MPI_SUCCESS, put(win, right));
    FAILS(MPI_ERR_RMA_SYNC, MPI_Win_lock(MPI_LOCK_SHARED, right, 0, win));
    FAILS(MPI_SUCCESS, MPI_Win_fence(MPI_MODE_NOSUCCEED, win));
    FAILS(MPI_ERR_RMA_SYNC, put(win, right));
}

static void arguments(MPI_Win win)
{
    MPI_Datatype vector = committed_vector(2, 1, -1, MPI_INT);
    MPI_Win_lock_all(0, win);
    FAILS(MPI_ERR_RANK, put(win, size));
    FAILS(MPI_ERR_COUNT, MPI_Put(data, -1, MPI_INT, right, 0, 1, MPI_INT, win));
    FAILS(MPI_ERR_TYPE, MPI_Put(data, 1, MPI_INT, right, 0, 1, MPI_DATATYPE_NULL, win));
    FAILS(MPI_ERR_BUFFER, MPI_Put(NULL, 1, MPI_INT, right, 0, 1, MPI_INT, win));
    FAILS(MPI_ERR_BUFFER, MPI_Get((void *)-8, 1, MPI_INT, right, 0, 1, MPI_INT, win));
    FAILS(MPI_ERR_DISP, MPI_Put(data, 1, MPI_INT, right, -4, 1, MPI_INT, win));
    FAILS(MPI_ERR_TRUNCATE, MPI_Put(data, 2, MPI_INT, right, 0, 1, MPI_INT, win));
    FAILS(MPI_ERR_TRUNCATE, MPI_Get(data, 1, MPI_INT, right, 0, 2, MPI_INT, win));
    FAILS(MPI_ERR_RMA_RANGE, MPI_Put(data, 2, MPI_INT, right, 0, 1, vector, win));
    FAILS(MPI_ERR_RMA_RANGE, MPI_Put_c(data, 1, MPI_INT, right, 0, 1LL << 62, MPI_INT, win));
    FAILS(MPI_ERR_OP, MPI_Accumulate(data, 1, MPI_INT, right, 0, 1, MPI_INT, MPI_NO_OP, win));
    FAILS(MPI_ERR_OP, MPI_Accumulate(data, 1, MPI_FLOAT, right, 0, 1, MPI_FLOAT, MPI_BOR, win));
    FAILS(MPI_ERR_TYPE, MPI_Accumulate(data, 1, MPI_INT, right, 0, 1, MPI_FLOAT, MPI_SUM, win));
    FAILS(MPI_ERR_TYPE, MPI_Fetch_and_op(data, data + 4, vector, right, 4, MPI_SUM, win));
    FAILS(MPI_ERR_TYPE, MPI_Compare_and_swap(data, data, data + 1, MPI_FLOAT, right, 0, win));
    FAILS(MPI_SUCCESS, MPI_Win_unlock_all(win));
    MPI_Type_free(&vector);
}

/* Only the last byte is outside the window. A remote dynamic window reports that at the flush. */
static void an_access_out_of_range_changes_nothing(enum flavor flavor)
{
    struct window w = open_window(flavor, CELLS * sizeof(int) - 1);
    MPI_Datatype strided = committed_vector(CELLS / 2, 1, 2, MPI_INT);
    MPI_Win_set_errhandler(w.win, MPI_ERRORS_RETURN);
    memset(data, 1, sizeof data);
    MPI_Win_lock_all(0, w.win);
    for (int kind = 0; kind < 5; kind++) {
        const MPI_Aint at = w.start[right], last = at + (CELLS - 1) * sizeof(int);
        MPI_Request request;
        int code;
        if (kind == 0)
            code = MPI_Put(data, 1, MPI_INT, right, last, 1, MPI_INT, w.win);
        else if (kind == 1)
            code = MPI_Put(data, CELLS, MPI_INT, right, at, CELLS, MPI_INT, w.win);
        else if (kind == 2)
            code = MPI_Accumulate(data, CELLS / 2, MPI_INT, right, at + 4, 1, strided, MPI_SUM, w.win);
        else if (kind == 3)
            code = MPI_Get(data, CELLS, MPI_INT, right, at, CELLS, MPI_INT, w.win);
        else if (!(code = MPI_Rget(data, 1, MPI_INT, right, last, 1, MPI_INT, w.win, &request)))
            code = MPI_Wait(&request, MPI_STATUS_IGNORE);
        FAILS(MPI_ERR_RMA_RANGE, code ? code : MPI_Win_flush(right, w.win));
    }
    FAILS(MPI_SUCCESS, MPI_Win_unlock_all(w.win));
    MPI_Barrier(MPI_COMM_WORLD);
    for (size_t i = 0; i < CELLS * sizeof(int) - 1; i++)
        CHECK(((char *)w.base)[i] == 0 && ((char *)data)[i] == 1);
    if (flavor == DYNAMIC) {
        FAILS(MPI_ERR_RMA_ATTACH, MPI_Win_attach(w.win, (char *)w.base + 8, 8));
        FAILS(MPI_ERR_BASE, MPI_Win_detach(w.win, data));
    }
    MPI_Type_free(&strided);
    close_window(&w);
}

int main(int argc, char **argv)
{
    start(&argc, &argv);
    MPI_Comm_set_errhandler(MPI_COMM_WORLD, MPI_ERRORS_RETURN);
    creation();
    struct window w = open_window(ALLOCATED, 16);
    MPI_Errhandler handler;
    MPI_Win_get_errhandler(w.win, &handler);
    CHECK(handler == MPI_ERRORS_ARE_FATAL);
    MPI_Win_set_errhandler(w.win, MPI_ERRORS_RETURN);
    synchronisation(w.win);
    arguments(w.win);
    close_window(&w);
    for (enum flavor flavor = 0; flavor < FLAVORS; flavor++)
        an_access_out_of_range_changes_nothing(flavor);
    MPI_Finalize();
}
