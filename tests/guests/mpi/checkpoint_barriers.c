// Checks that no rank leaves a barrier before all have entered it. In each round, another rank comes
// late, and the ranks count their arrivals in a window.
#include <assert.h>
#include <mpi.h>

int main(int argc, char **argv) {
    int rank, size, *arrivals;
    MPI_Comm reversed;
    MPI_Win window;
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    MPI_Comm_size(MPI_COMM_WORLD, &size);
    MPI_Comm_split(MPI_COMM_WORLD, 0, -rank, &reversed);
    MPI_Win_allocate(sizeof *arrivals, sizeof *arrivals, MPI_INFO_NULL, MPI_COMM_WORLD, &arrivals, &window);
    *arrivals = 0;
    MPI_Win_lock_all(MPI_MODE_NOCHECK, window);
    MPI_Barrier(MPI_COMM_WORLD);
    for (int round = 1; round <= 40; round++) {
        const int one = 1;
        int seen, sum;
        for (int call = 0; rank == round * 5 % size && call < 10; call++) MPI_Comm_size(reversed, &size);
        MPI_Fetch_and_op(&one, &seen, MPI_INT, 0, 0, MPI_SUM, window);
        MPI_Win_flush(0, window);
        MPI_Barrier(round % 3 ? MPI_COMM_WORLD : reversed);
        MPI_Fetch_and_op(&one, &seen, MPI_INT, 0, 0, MPI_NO_OP, window);
        MPI_Win_flush(0, window);
        assert(seen >= round * size && seen < (round + 1) * size);
        if (round % 4 == 0) {
            MPI_Allreduce(&round, &sum, 1, MPI_INT, MPI_SUM, reversed);
            assert(sum == round * size);
        }
    }
    MPI_Win_unlock_all(window);
    MPI_Win_free(&window);
    return MPI_Finalize();
}
