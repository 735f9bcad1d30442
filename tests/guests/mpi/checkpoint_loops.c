// Four ranks on one node, which make no MPI call until the state key in the second argument exists.
//
// Rank 0 computes without any host call, and rank 1 watches the key. With the first argument "outer",
// the computation is a loop nest in `main`, and the other ranks wait in a barrier. With "inner", it
// is a single loop in another function, rank 2 waits in a reduction, and rank 3 first sleeps.
#include <assert.h>
#include <faasm.h>
#include <mpi.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define SLEEP_SECONDS 10

__attribute__((noinline)) static void count_until(volatile int *is_done) {
    unsigned long long count = 0, sum = 0;
    static volatile unsigned long long step = 1;
    while (!*is_done) sum += count += step;
    assert(sum == (unsigned long long)((unsigned __int128)count * (count + 1) / 2));
}

int main(int argc, char **argv) {
    int rank, unit, *own, sum;
    volatile int *is_done;
    MPI_Aint bytes;
    MPI_Win window;
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    MPI_Win_allocate_shared(sizeof *own, sizeof *own, MPI_INFO_NULL, MPI_COMM_WORLD, &own, &window);
    MPI_Win_shared_query(window, 0, &bytes, &unit, &is_done);
    *own = 0;
    const int is_inner = strcmp(argv[1], "inner") == 0;
    MPI_Barrier(MPI_COMM_WORLD);

    if (rank == 0) {
        dprintf(1, "started\n");
        static volatile double cells[1000];
        double batches = 0;
        if (is_inner) count_until(is_done);
        for (; !*is_done; batches++)
            for (int at = 0; at < 1000; at++) cells[at] += at;
        assert(cells[999] == 999 * batches);
    } else if (rank == 1) {
        while (state_size(argv[2]) <= 0) usleep(20000);
        *is_done = 1;
    } else if (rank == 3 && is_inner) {
        sleep(SLEEP_SECONDS);
        dprintf(1, "slept\n");
    }

    if (!is_inner) MPI_Barrier(MPI_COMM_WORLD);
    MPI_Allreduce(&rank, &sum, 1, MPI_INT, MPI_SUM, MPI_COMM_WORLD);
    if (rank == 0) dprintf(1, "sum %d\n", sum);
    MPI_Win_free(&window);
    return MPI_Finalize();
}
