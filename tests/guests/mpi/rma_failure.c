/* The last rank exits while it holds the lock of rank 0. It needs at least three ranks. */
#include "rma.h"

#include <mpi-ext.h>

static int locked_put(MPI_Win win, int target)
{
    int code = MPI_Win_lock(MPI_LOCK_EXCLUSIVE, target, 0, win);
    if (code)
        return code;
    code = MPI_Put(&rank, 1, MPI_INT, target, 0, 1, MPI_INT, win);
    const int unlocked = MPI_Win_unlock(target, win);
    return code ? code : unlocked;
}

int main(int argc, char **argv)
{
    start(&argc, &argv);
    const int last = size - 1;
    MPI_Comm_set_errhandler(MPI_COMM_WORLD, MPI_ERRORS_RETURN);
    struct window w = open_window(ALLOCATED, sizeof(int));
    MPI_Win_set_errhandler(w.win, MPI_ERRORS_RETURN);
    struct window unlocked = open_window(ALLOCATED, sizeof(int));
    MPI_Comm survivors;
    MPI_Comm_split(MPI_COMM_WORLD, rank == last, 0, &survivors);
    if (rank == last) {
        MPI_Win_lock(MPI_LOCK_EXCLUSIVE, 0, 0, w.win);
        MPI_Win_flush(0, w.win);
        for (int other = 0; other < last; other++)
            MPI_Ssend(NULL, 0, MPI_INT, other, 0, MPI_COMM_WORLD);
        exit(0);
    }
    MPI_Recv(NULL, 0, MPI_INT, last, 0, MPI_COMM_WORLD, MPI_STATUS_IGNORE);
    FAILS(MPIX_ERR_PROC_FAILED, locked_put(w.win, 0));
    CHECK(rank > 0 || *(int *)w.base == 0);
    MPI_Group lost = group_of(1, &last);
    FAILS(MPIX_ERR_PROC_FAILED, MPI_Win_start(lost, 0, w.win));
    FAILS(MPI_SUCCESS, MPI_Win_post(lost, 0, w.win));
    FAILS(MPIX_ERR_PROC_FAILED, MPI_Win_wait(w.win));
    FAILS(MPIX_ERR_PROC_FAILED, locked_put(w.win, last));
    FAILS(MPI_SUCCESS, locked_put(w.win, 1));
    /* MPI_Win_lock_all skips the rank that has failed. */
    FAILS(MPI_SUCCESS, MPI_Win_lock_all(0, unlocked.win));
    FAILS(MPI_SUCCESS, MPI_Accumulate(&rank, 1, MPI_INT, 1, 0, 1, MPI_INT, MPI_SUM, unlocked.win));
    FAILS(MPI_SUCCESS, MPI_Win_unlock_all(unlocked.win));
    FAILS(MPIX_ERR_PROC_FAILED, MPI_Win_fence(MPI_MODE_NOSUCCEED, w.win));
    MPI_Barrier(survivors);
    FAILS(MPIX_ERR_PROC_FAILED, MPI_Win_free(&w.win));
    CHECK(w.win == MPI_WIN_NULL);

    /* Revoking a communicator interrupts the ranks that wait in its windows. */
    MPI_Comm revoked;
    MPI_Win win;
    MPI_Comm_dup(survivors, &revoked);
    FAILS(MPI_SUCCESS, MPI_Win_allocate(4, 1, MPI_INFO_NULL, revoked, &w.base, &win));
    MPI_Win_set_errhandler(win, MPI_ERRORS_RETURN);
    MPI_Barrier(survivors);
    if (rank == 0)
        MPIX_Comm_revoke(revoked);
    FAILS(MPIX_ERR_REVOKED, MPI_Win_fence(MPI_MODE_NOSUCCEED, win));
    FAILS(MPIX_ERR_REVOKED, locked_put(win, 0));
    MPI_Barrier(survivors);
    FAILS(MPIX_ERR_REVOKED, MPI_Win_free(&win));
    MPI_Finalize();
}
