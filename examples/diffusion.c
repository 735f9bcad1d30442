// Diffusion on a ring, as an MPI job: each rank has a segment and exchanges its ends with its two
// neighbours. Rank 0 reports a checksum twenty times, on stdout and in diffusion.log. The program
// has no code for checkpoints; `scripts/demo checkpoint` kills a node under it.
//
// usage: diffusion [STEPS]      (400)
#include <mpi.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>

// A step has one exchange, and as many sweeps as there are ghost cells at each end.
enum { CELLS = 1 << 18, GHOSTS = 100, WIDTH = CELLS + 2 * GHOSTS, REPORTS = 20 };

static uint32_t grid[WIDTH], scratch[WIDTH];

static void shift(const uint32_t *edge, int to, uint32_t *ghost, int from) {
    MPI_Sendrecv(edge, GHOSTS, MPI_UINT32_T, to, 0, ghost, GHOSTS, MPI_UINT32_T, from, 0,
                 MPI_COMM_WORLD, MPI_STATUS_IGNORE);
}

static void sweep(const uint32_t *now, uint32_t *next) {
    for (int i = 1; i < WIDTH - 1; i++) next[i] = (now[i - 1] + 2 * now[i] + now[i + 1]) / 4;
}

static unsigned long long checksum(const uint32_t *cells) {
    uint64_t sum = 0;
    for (int i = 0; i < CELLS; i++) sum = sum * 31 + cells[i];
    MPI_Allreduce(MPI_IN_PLACE, &sum, 1, MPI_UINT64_T, MPI_BXOR, MPI_COMM_WORLD);
    return sum;
}

int main(int argc, char **argv) {
    int rank, size;
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    MPI_Comm_size(MPI_COMM_WORLD, &size);
    int steps = argc > 1 ? atoi(argv[1]) : 400, interval = steps < REPORTS ? 1 : steps / REPORTS;
    int left = (rank + size - 1) % size, right = (rank + 1) % size;
    FILE *log = rank == 0 ? fopen("diffusion.log", "a") : NULL;
    if (rank == 0 && !log) {
        perror("diffusion.log");
        MPI_Abort(MPI_COMM_WORLD, 1);
    }
    srand(rank + 1);
    for (int i = 0; i < CELLS; i++) grid[GHOSTS + i] = rand() % (1 << 30);
    for (int step = 1; step <= steps; step++) {
        shift(&grid[GHOSTS], left, &grid[GHOSTS + CELLS], right);
        shift(&grid[CELLS], right, &grid[0], left);
        for (int done = 0; done < GHOSTS; done += 2) {
            sweep(grid, scratch);
            sweep(scratch, grid);
        }
        if (step % interval != 0) continue;
        unsigned long long sum = checksum(&grid[GHOSTS]);
        if (rank == 0) {
            printf("step %3d: checksum %016llx\n", step, sum);
            fprintf(log, "%d %016llx\n", step, sum);
            fflush(NULL);
        }
    }
    return MPI_Finalize();
}
