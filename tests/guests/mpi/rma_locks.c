/* Shared locks on several targets compete with exclusive ones. It needs at least four ranks. An
   argument selects one scenario by its index. */
#include "rma.h"

#include <unistd.h>

enum { ROUNDS = 15 };
static MPI_Win win;

static int get(int target)
{
    int value;
    MPI_Get(&value, 1, MPI_INT, target, 0, 1, MPI_INT, win);
    MPI_Win_flush(target, win);
    return value;
}

static void add(int target, int amount)
{
    const int value = get(target) + amount;
    MPI_Put(&value, 1, MPI_INT, target, 0, 1, MPI_INT, win);
    MPI_Win_flush(target, win);
}

static void increment(int target)
{
    MPI_Win_lock(MPI_LOCK_EXCLUSIVE, target, 0, win);
    add(target, 1);
    MPI_Win_unlock(target, win);
}

static int sum(void)
{
    int sum = 0;
    MPI_Win_lock_all(0, win);
    for (int i = 0; i < size; i++)
        sum += get((rank + i) % size);
    MPI_Win_unlock_all(win);
    return sum;
}

static void ranks_alternate_between_writing_and_reading(void)
{
    for (int round = 0; round < ROUNDS; round++) {
        increment((rank + round) % size);
        CHECK(sum() > round);
    }
    MPI_Barrier(MPI_COMM_WORLD);
    CHECK(sum() == ROUNDS * size);
}

static void transfer(int first, int second)
{
    MPI_Win_lock(MPI_LOCK_EXCLUSIVE, first, 0, win);
    add(first, -1);
    MPI_Win_lock(MPI_LOCK_EXCLUSIVE, second, 0, win);
    add(second, 1);
    MPI_Win_unlock(first, win);
    MPI_Win_unlock(second, win);
}

static void a_writer_holds_two_locks_in_any_order(void)
{
    for (int round = 0; round < ROUNDS; round++) {
        if (rank == 0)
            transfer(round % size, (round + 1 + round % 3) % size);
        else
            CHECK(sum() == 0);
    }
}

static void lock_all_excludes_a_later_writer(void)
{
    if (rank == 0)
        MPI_Win_lock_all(0, win);
    MPI_Barrier(MPI_COMM_WORLD);
    if (rank > 0)
        return increment(rank);
    usleep(50000);
    for (int target = 0; target < size; target++)
        CHECK(get(target) == 0);
    MPI_Win_unlock_all(win);
}

static void readers_wait_for_each_other_while_writers_are_queued(void)
{
    MPI_Comm readers;
    MPI_Comm_split(MPI_COMM_WORLD, rank < 2, 0, &readers);
    for (int round = 0; round < ROUNDS; round++) {
        if (rank < 2) {
            MPI_Win_lock_all(0, win);
            get(0), get(1);
            MPI_Barrier(readers);
            MPI_Win_unlock_all(win);
        } else {
            increment(rank % 2);
        }
    }
    MPI_Comm_free(&readers);
}

static void readers_take_two_locks_in_opposite_orders(void)
{
    for (int round = 0; round < ROUNDS; round++) {
        if (rank < 2) {
            MPI_Win_lock(MPI_LOCK_SHARED, rank, 0, win);
            usleep(1000);
            MPI_Win_lock(MPI_LOCK_SHARED, 1 - rank, 0, win);
            get(1 - rank);
            MPI_Win_unlock(0, win);
            MPI_Win_unlock(1, win);
        } else {
            increment(rank % 2);
        }
    }
}

static void polling_readers_do_not_starve_a_writer(void)
{
    for (int round = 0; rank == 0 && round < 3; round++)
        increment(round);
    while (sum() < 3) {}
}

static void polling_writers_do_not_starve_lock_all(void)
{
    if (rank == 0) {
        MPI_Win_lock_all(0, win);
        for (int target = 0; target < size; target++)
            add(target, 1);
        MPI_Win_unlock_all(win);
    }
    for (int seen = 0; !seen;) {
        MPI_Win_lock(MPI_LOCK_EXCLUSIVE, right, 0, win);
        seen = get(right);
        MPI_Win_unlock(right, win);
    }
}

int main(int argc, char **argv)
{
    void (*const scenarios[])(void) = {
        ranks_alternate_between_writing_and_reading,
        a_writer_holds_two_locks_in_any_order,
        lock_all_excludes_a_later_writer,
        readers_wait_for_each_other_while_writers_are_queued,
        readers_take_two_locks_in_opposite_orders,
        polling_readers_do_not_starve_a_writer,
        polling_writers_do_not_starve_lock_all,
        NULL,
    };
    start(&argc, &argv);
    for (int i = 0; scenarios[i]; i++) {
        if (argc > 1 && atoi(argv[1]) != i)
            continue;
        struct window w = open_window(ALLOCATED, sizeof(int));
        win = w.win;
        scenarios[i]();
        close_window(&w);
    }
    MPI_Finalize();
}
