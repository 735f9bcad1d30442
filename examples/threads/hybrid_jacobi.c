// Heat in a square plate by Jacobi's method, with MPI between ranks and OpenMP within each: a rank has a band of
// rows, its threads share them, and its first thread exchanges the edges while the others already compute.
//
//   faasm-mpicc -fopenmp -O3 examples/threads/hybrid_jacobi.c -o hybrid_jacobi.wasm
//
// usage: hybrid_jacobi [N [SWEEPS]]      an N x N plate (256), so many sweeps (100)
//
// Each rank checks its band against a run of its own on one thread without MPI: every element must be the same,
// to the last bit. The exit code is 1 if it is not.
#include <mpi.h>
#include <omp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

// Rows that a thread takes at a time.
enum { CHUNK = 16 };

// Rows 1 to `rows` of n elements each, in a border of one element; twice, since a sweep reads one and writes the other.
typedef struct {
    int rows, n;
    double *grids[2];
} band_t;

static double *row_of(const band_t *band, int sweep, int row)
{
    return band->grids[sweep % 2] + (size_t)row * (size_t)(band->n + 2);
}

// The upper edge of the plate is hot, and its inside begins uneven, so that all of it changes at once.
static band_t make_band(int n, int first, int rows)
{
    band_t band = {rows, n, {NULL, NULL}};
    for (int grid = 0; grid < 2; grid++) {
        band.grids[grid] = calloc((size_t)(rows + 2) * (size_t)(n + 2), sizeof(double));
        if (!band.grids[grid]) {
            fprintf(stderr, "hybrid_jacobi: no memory for %d x %d elements\n", rows, n);
            MPI_Abort(MPI_COMM_WORLD, 2);
        }
        for (int col = 1; col <= n && first == 0; col++)
            row_of(&band, grid, 0)[col] = 100.0;
    }
    for (int row = 1; row <= rows; row++)
        for (int col = 1; col <= n; col++)
            row_of(&band, 0, row)[col] = (first + row) * col % 17;
    return band;
}

static void free_band(band_t *band)
{
    free(band->grids[0]);
    free(band->grids[1]);
}

static void relax(const band_t *band, int sweep, int row)
{
    const double *above = row_of(band, sweep, row - 1), *here = row_of(band, sweep, row);
    const double *below = row_of(band, sweep, row + 1);
    double *to = row_of(band, sweep + 1, row);
    for (int col = 1; col <= band->n; col++)
        to[col] = 0.25 * (above[col] + below[col] + here[col - 1] + here[col + 1]);
}

static void exchange(const band_t *band, int sweep, int up, int down)
{
    const int width = band->n + 2;
    MPI_Sendrecv(row_of(band, sweep, 1), width, MPI_DOUBLE, up, 0, row_of(band, sweep, band->rows + 1), width,
                 MPI_DOUBLE, down, 0, MPI_COMM_WORLD, MPI_STATUS_IGNORE);
    MPI_Sendrecv(row_of(band, sweep, band->rows), width, MPI_DOUBLE, down, 1, row_of(band, sweep, 0), width,
                 MPI_DOUBLE, up, 1, MPI_COMM_WORLD, MPI_STATUS_IGNORE);
}

static void solve(const band_t *band, int sweeps, int up, int down)
{
#pragma omp parallel
    for (int sweep = 0; sweep < sweeps; sweep++) {
        // Only the first and the last row need the neighbours.
#pragma omp master
        {
            exchange(band, sweep, up, down);
            relax(band, sweep, 1);
            relax(band, sweep, band->rows);
        }
#pragma omp for schedule(guided, CHUNK)
        for (int row = 2; row < band->rows; row++)
            relax(band, sweep, row);
    }
}

static int differs(const band_t *band, int first, int sweeps)
{
    band_t plate = make_band(band->n, 0, band->n);
    for (int sweep = 0; sweep < sweeps; sweep++)
        for (int row = 1; row <= plate.rows; row++)
            relax(&plate, sweep, row);
    const size_t bytes = (size_t)band->rows * (size_t)(band->n + 2) * sizeof(double);
    const int wrong = memcmp(row_of(band, sweeps, 1), row_of(&plate, sweeps, first + 1), bytes) != 0;
    free_band(&plate);
    return wrong;
}

int main(int argc, char **argv)
{
    int provided, rank, size;
    MPI_Init_thread(&argc, &argv, MPI_THREAD_FUNNELED, &provided);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    MPI_Comm_size(MPI_COMM_WORLD, &size);
    const int n = argc > 1 ? atoi(argv[1]) : 256;
    const int sweeps = argc > 2 ? atoi(argv[2]) : 100;
    if (n < size || n > 4096 || sweeps < 0) {
        fprintf(stderr, "usage: hybrid_jacobi [N [SWEEPS]], with N from the number of ranks to 4096\n");
        MPI_Abort(MPI_COMM_WORLD, 2);
    }
    const int first = n * rank / size;
    band_t band = make_band(n, first, n * (rank + 1) / size - first);

    MPI_Barrier(MPI_COMM_WORLD);
    const double begun = MPI_Wtime();
    solve(&band, sweeps, rank > 0 ? rank - 1 : MPI_PROC_NULL, rank + 1 < size ? rank + 1 : MPI_PROC_NULL);
    MPI_Barrier(MPI_COMM_WORLD);
    const double seconds = MPI_Wtime() - begun;

    int wrong = differs(&band, first, sweeps);
    MPI_Allreduce(MPI_IN_PLACE, &wrong, 1, MPI_INT, MPI_LOR, MPI_COMM_WORLD);
    if (rank == 0)
        printf("hybrid_jacobi: %d x %d, %d sweeps on %d ranks of %d threads: %.4f s; %s\n", n, n, sweeps, size,
               omp_get_max_threads(), seconds, wrong ? "WRONG" : "the same as on one thread");
    free_band(&band);
    MPI_Finalize();
    return wrong;
}
