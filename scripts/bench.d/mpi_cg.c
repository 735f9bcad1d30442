// A proxy application in the style of HPCG: conjugate gradients on a 27-point stencil that is stored
// as a sparse matrix, with a symmetric Gauss-Seidel preconditioner. Each rank owns a slab of the grid.
//
// usage: mpi_cg EDGE ITERATIONS
//
// Each rank has EDGE^3 unknowns. Rank 0 prints the time in seconds and a checksum.
#include <math.h>
#include <mpi.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

// The solver restarts after this many iterations, before the residual reaches rounding errors.
enum { RESTART = 10 };

// Compressed sparse rows. A vector has a halo of one plane before its rows and one after them.
typedef struct {
    int rows, plane;
    int *starts, *columns;
    double *values, *diagonal;
} Matrix;

static int rank, size;

static void *allocate(int count, size_t element_size)
{
    void *memory = calloc((size_t)count, element_size);
    if (!memory)
        MPI_Abort(MPI_COMM_WORLD, 2);
    return memory;
}

static double *new_vector(const Matrix *a)
{
    return (double *)allocate(a->rows + 2 * a->plane, sizeof(double)) + a->plane;
}

static Matrix new_matrix(int edge)
{
    Matrix a = {.rows = edge * edge * edge, .plane = edge * edge};
    a.starts = allocate(a.rows + 1, sizeof(int));
    a.columns = allocate(27 * a.rows, sizeof(int));
    a.values = allocate(27 * a.rows, sizeof(double));
    a.diagonal = allocate(a.rows, sizeof(double));
    int count = 0;
    for (int row = 0; row < a.rows; row++) {
        for (int point = 0; point < 27; point++) {
            const int x = row % edge + point % 3 - 1, y = row / edge % edge + point / 3 % 3 - 1;
            const int z = row / a.plane + point / 9 - 1, global_z = rank * edge + z;
            if (x < 0 || x >= edge || y < 0 || y >= edge || global_z < 0 || global_z >= size * edge)
                continue;
            a.columns[count] = z * a.plane + y * edge + x;
            a.values[count] = a.columns[count] == row ? 26 : -1;
            count++;
        }
        a.diagonal[row] = 26;
        a.starts[row + 1] = count;
    }
    return a;
}

static void exchange_halo(const Matrix *a, double *x)
{
    const int below = rank > 0 ? rank - 1 : MPI_PROC_NULL;
    const int above = rank + 1 < size ? rank + 1 : MPI_PROC_NULL;
    MPI_Request requests[2];
    MPI_Irecv(x - a->plane, a->plane, MPI_DOUBLE, below, 0, MPI_COMM_WORLD, &requests[0]);
    MPI_Irecv(x + a->rows, a->plane, MPI_DOUBLE, above, 0, MPI_COMM_WORLD, &requests[1]);
    MPI_Send(x, a->plane, MPI_DOUBLE, below, 0, MPI_COMM_WORLD);
    MPI_Send(x + a->rows - a->plane, a->plane, MPI_DOUBLE, above, 0, MPI_COMM_WORLD);
    MPI_Waitall(2, requests, MPI_STATUSES_IGNORE);
}

static double row_product(const Matrix *a, int row, const double *x)
{
    double sum = 0;
    for (int at = a->starts[row]; at < a->starts[row + 1]; at++)
        sum += a->values[at] * x[a->columns[at]];
    return sum;
}

static void multiply(const Matrix *a, double *x, double *y)
{
    exchange_halo(a, x);
    for (int row = 0; row < a->rows; row++)
        y[row] = row_product(a, row, x);
}

// One forward and one backward sweep over this rank's block, starting from zero.
static void precondition(const Matrix *a, const double *r, double *z)
{
    memset(z, 0, (size_t)a->rows * sizeof *z);
    for (int row = 0; row < a->rows; row++)
        z[row] += (r[row] - row_product(a, row, z)) / a->diagonal[row];
    for (int row = a->rows - 1; row >= 0; row--)
        z[row] += (r[row] - row_product(a, row, z)) / a->diagonal[row];
}

static double dot(int count, const double *x, const double *y)
{
    double local = 0, global;
    for (int at = 0; at < count; at++)
        local += x[at] * y[at];
    MPI_Allreduce(&local, &global, 1, MPI_DOUBLE, MPI_SUM, MPI_COMM_WORLD);
    return global;
}

// w = x + factor * y
static void add_scaled(int count, double *w, const double *x, double factor, const double *y)
{
    for (int at = 0; at < count; at++)
        w[at] = x[at] + factor * y[at];
}

int main(int argc, char **argv)
{
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    MPI_Comm_size(MPI_COMM_WORLD, &size);
    if (argc != 3)
        MPI_Abort(MPI_COMM_WORLD, 2);
    const Matrix a = new_matrix(atoi(argv[1]));
    const int iterations = atoi(argv[2]), n = a.rows;
    double *x = new_vector(&a), *r = new_vector(&a), *z = new_vector(&a);
    double *p = new_vector(&a), *ap = new_vector(&a);
    double previous = 0, checksum = 0;
    MPI_Barrier(MPI_COMM_WORLD);
    const double start = MPI_Wtime();
    for (int iteration = 0; iteration < iterations; iteration++) {
        const int is_first = iteration % RESTART == 0;
        for (int row = 0; is_first && row < n; row++) {
            x[row] = 0;
            r[row] = 1 + (row + rank + iteration) % 7;
        }
        precondition(&a, r, z);
        const double rz = dot(n, r, z);
        add_scaled(n, p, z, is_first ? 0 : rz / previous, p);
        previous = rz;
        multiply(&a, p, ap);
        const double step = rz / dot(n, p, ap);
        add_scaled(n, x, x, step, p);
        add_scaled(n, r, r, -step, ap);
        checksum += sqrt(dot(n, r, r));
    }
    checksum += sqrt(dot(n, x, x));
    if (rank == 0)
        printf("%.6f %.15e\n", MPI_Wtime() - start, checksum);
    MPI_Finalize();
    return 0;
}
