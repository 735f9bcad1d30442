/* Operations complete while their target makes no MPI call, and after it has entered MPI_Finalize.
 * The standard requires neither. */
#include "rma.h"

int main(int argc, char **argv)
{
    start(&argc, &argv);
    struct window w = open_window(CREATED, sizeof(int));
    const int one = 1;
    int before;
    while (rank == 0 && *(volatile int *)w.base < size - 1) {}
    for (int round = 0; rank > 0 && round < 50; round++) {
        MPI_Win_lock(MPI_LOCK_EXCLUSIVE, 0, 0, w.win);
        MPI_Fetch_and_op(&one, &before, MPI_INT, 0, 0, MPI_SUM, w.win);
        MPI_Win_unlock(0, w.win);
        CHECK(before >= round);
    }
    MPI_Finalize();
    CHECK(rank > 0 || *(volatile int *)w.base == 50 * (size - 1));
}
