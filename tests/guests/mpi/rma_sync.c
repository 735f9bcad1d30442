/* Every synchronisation mode, on every flavour of window. */
#include "rma.h"

#define AT(w, target, index) ((w)->start[target] + (index) * (MPI_Aint)sizeof(int))

static void fences(struct window *w)
{
    int *cells = w->base, got = -1;
    for (int round = 0; round < 10; round++) {
        const int value = 100 * round + rank;
        MPI_Win_fence(MPI_MODE_NOPRECEDE, w->win);
        MPI_Put(&value, 1, MPI_INT, right, AT(w, right, 0), 1, MPI_INT, w->win);
        MPI_Put(&value, 1, MPI_INT, MPI_PROC_NULL, 0, 1, MPI_INT, w->win);
        MPI_Put(NULL, 0, MPI_INT, right, AT(w, right, 0), 0, MPI_INT, w->win);
        MPI_Win_fence(MPI_MODE_NOSTORE | MPI_MODE_NOPUT, w->win);
        CHECK(cells[0] == 100 * round + left);
        MPI_Get(&got, 1, MPI_INT, right, AT(w, right, 0), 1, MPI_INT, w->win);
        MPI_Win_fence(MPI_MODE_NOSUCCEED, w->win);
        CHECK(got == value);
    }
}

static void post_start_complete_wait(struct window *w)
{
    MPI_Group origins = group_of(1, &left), targets = group_of(1, &right);
    int *cells = w->base;
    for (int round = 0; round < 12; round++) {
        const int value = 100 * round + rank, assertion = round % 3 == 2 ? MPI_MODE_NOCHECK : 0;
        int done = 0;
        /* An operation that overtook the post would be overwritten. */
        cells[1] = -1;
        MPI_Win_post(origins, assertion, w->win);
        if (assertion)
            MPI_Barrier(MPI_COMM_WORLD);
        MPI_Win_start(targets, assertion, w->win);
        MPI_Put(&value, 1, MPI_INT, right, AT(w, right, 1), 1, MPI_INT, w->win);
        MPI_Win_complete(w->win);
        while (round % 2 && !done)
            MPI_Win_test(w->win, &done);
        if (!done)
            MPI_Win_wait(w->win);
        CHECK(cells[1] == 100 * round + left);
    }
    MPI_Win_post(MPI_GROUP_EMPTY, 0, w->win);
    MPI_Win_start(MPI_GROUP_EMPTY, 0, w->win);
    MPI_Win_complete(w->win);
    MPI_Win_wait(w->win);
    MPI_Group_free(&origins);
    MPI_Group_free(&targets);
}

static void add_under_lock(struct window *w, int target, int index, int amount)
{
    int value;
    MPI_Get(&value, 1, MPI_INT, target, AT(w, target, index), 1, MPI_INT, w->win);
    MPI_Win_flush(target, w->win);
    value += amount;
    MPI_Put(&value, 1, MPI_INT, target, AT(w, target, index), 1, MPI_INT, w->win);
    MPI_Win_flush_local(target, w->win);
}

static int own_cell(struct window *w, int index)
{
    MPI_Win_lock(MPI_LOCK_SHARED, rank, 0, w->win);
    const int value = ((volatile int *)w->base)[index];
    MPI_Win_unlock(rank, w->win);
    return value;
}

static void exclusive_locks_exclude(struct window *w)
{
    for (int round = 0; round < 20; round++) {
        MPI_Win_lock(MPI_LOCK_EXCLUSIVE, 0, 0, w->win);
        add_under_lock(w, 0, 2, 1);
        MPI_Win_unlock(0, w->win);
        MPI_Win_lock(MPI_LOCK_EXCLUSIVE, right, 0, w->win);
        MPI_Win_unlock(right, w->win);
    }
    MPI_Barrier(MPI_COMM_WORLD);
    CHECK(own_cell(w, 2) == (rank == 0 ? 20 * size : 0));
}

/* All ranks lock in the same order, but access in different ones. */
static void ordered_locks_do_not_deadlock(struct window *w)
{
    const int last = size - 1;
    for (int round = 0; round < 20 && size > 1; round++) {
        MPI_Win_lock(MPI_LOCK_EXCLUSIVE, 0, 0, w->win);
        MPI_Win_lock(MPI_LOCK_EXCLUSIVE, last, 0, w->win);
        add_under_lock(w, rank % 2 ? 0 : last, 3, 1);
        add_under_lock(w, rank % 2 ? last : 0, 3, 1);
        MPI_Win_unlock(0, w->win);
        MPI_Win_unlock(last, w->win);
    }
    MPI_Barrier(MPI_COMM_WORLD);
    CHECK(own_cell(w, 3) == (size > 1 && (rank == 0 || rank == last) ? 20 * size : 0));
}

/* A token goes round the ring while its next holder polls, with locks or with flushes. */
static void polling(struct window *w)
{
    const int one = 1;
    while (rank > 0 && own_cell(w, 4) == 0) {}
    MPI_Win_lock(MPI_LOCK_EXCLUSIVE, right, 0, w->win);
    MPI_Put(&one, 1, MPI_INT, right, AT(w, right, 4), 1, MPI_INT, w->win);
    MPI_Win_unlock(right, w->win);
    MPI_Barrier(MPI_COMM_WORLD);
    MPI_Win_lock_all(0, w->win);
    for (int round = 1; round <= 5; round++) {
        for (int seen = -1; seen < round - (rank == 0);) {
            MPI_Fetch_and_op(NULL, &seen, MPI_INT, rank, AT(w, rank, 5), MPI_NO_OP, w->win);
            MPI_Win_flush(rank, w->win);
        }
        MPI_Accumulate(&one, 1, MPI_INT, right, AT(w, right, 5), 1, MPI_INT, MPI_SUM, w->win);
        MPI_Win_flush_all(w->win);
    }
    MPI_Win_unlock_all(w->win);
}

static void requests(struct window *w)
{
    const int value = rank + 1;
    int got = -1, before = -1;
    MPI_Request pending[3];
    MPI_Barrier(MPI_COMM_WORLD);
    MPI_Win_lock_all(MPI_MODE_NOCHECK, w->win);
    MPI_Rput(&value, 1, MPI_INT, right, AT(w, right, 6), 1, MPI_INT, w->win, &pending[0]);
    MPI_Raccumulate(
        &value, 1, MPI_INT, right, AT(w, right, 7), 1, MPI_INT, MPI_SUM, w->win, &pending[1]);
    MPI_Rget(&got, 1, MPI_INT, MPI_PROC_NULL, 0, 1, MPI_INT, w->win, &pending[2]);
    MPI_Waitall(3, pending, MPI_STATUSES_IGNORE);
    CHECK(got == -1 && pending[2] == MPI_REQUEST_NULL);
    MPI_Win_flush(right, w->win);
    MPI_Rget(&got, 1, MPI_INT, right, AT(w, right, 6), 1, MPI_INT, w->win, &pending[0]);
    MPI_Rget_accumulate(&value, 1, MPI_INT, &before, 1, MPI_INT, right, AT(w, right, 7), 1,
        MPI_INT, MPI_PROD, w->win, &pending[1]);
    for (int done = 0; !done;)
        MPI_Testall(2, pending, &done, MPI_STATUSES_IGNORE);
    CHECK(got == value && before == value);
    MPI_Win_flush_local_all(w->win);
    MPI_Win_unlock_all(w->win);
    MPI_Barrier(MPI_COMM_WORLD);
    CHECK(own_cell(w, 7) == (left + 1) * (left + 1));
}

int main(int argc, char **argv)
{
    start(&argc, &argv);
    for (enum flavor flavor = 0; flavor < FLAVORS; flavor++) {
        struct window w = open_window(flavor, 8 * sizeof(int));
        fences(&w);
        post_start_complete_wait(&w);
        MPI_Barrier(MPI_COMM_WORLD);
        exclusive_locks_exclude(&w);
        ordered_locks_do_not_deadlock(&w);
        polling(&w);
        requests(&w);
        close_window(&w);
    }
    MPI_Finalize();
}
