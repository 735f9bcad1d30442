// The one-sided operations that scripts/bench mpi measures, with faasm and with another MPI.
//
// usage: mpi_rma OPERATION [allocate|create]
//
//   put, get, fetch_and_op        8 bytes and a flush
//   lock                          lock, put 8 bytes, unlock
//   fence, pscw                   both ranks put 8 bytes in each epoch
//   put_large, accumulate_large   2 MiB and a flush
//   busy                          fetch_and_op and a flush while the target computes for a second
//
// It needs two ranks. Rank 0 prints the microseconds per operation: the median of several batches,
// or for `busy` the mean over that second.
#include <mpi.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { LARGE = 2 << 20, BATCHES = 15 };
// The time that a batch should take at least, in seconds.
static const double BATCH_TIME = 0.005;

static int rank, peer;
static MPI_Win window;
static MPI_Group peer_group;
static char *buffer;

static void put(void)
{
    MPI_Put(buffer, 8, MPI_BYTE, peer, 0, 8, MPI_BYTE, window);
    MPI_Win_flush(peer, window);
}

static void get(void)
{
    MPI_Get(buffer, 8, MPI_BYTE, peer, 0, 8, MPI_BYTE, window);
    MPI_Win_flush(peer, window);
}

static void fetch_and_op(void)
{
    const long long one = 1;
    MPI_Fetch_and_op(&one, buffer, MPI_LONG_LONG, peer, 0, MPI_SUM, window);
    MPI_Win_flush(peer, window);
}

static void lock(void)
{
    MPI_Win_lock(MPI_LOCK_EXCLUSIVE, peer, 0, window);
    MPI_Put(buffer, 8, MPI_BYTE, peer, 0, 8, MPI_BYTE, window);
    MPI_Win_unlock(peer, window);
}

static void fence(void)
{
    MPI_Put(buffer, 8, MPI_BYTE, peer, 0, 8, MPI_BYTE, window);
    MPI_Win_fence(0, window);
}

static void pscw(void)
{
    MPI_Win_post(peer_group, 0, window);
    MPI_Win_start(peer_group, 0, window);
    MPI_Put(buffer, 8, MPI_BYTE, peer, 0, 8, MPI_BYTE, window);
    MPI_Win_complete(window);
    MPI_Win_wait(window);
}

static void put_large(void)
{
    MPI_Put(buffer, LARGE, MPI_BYTE, peer, 0, LARGE, MPI_BYTE, window);
    MPI_Win_flush(peer, window);
}

static void accumulate_large(void)
{
    MPI_Accumulate(buffer, LARGE / 8, MPI_DOUBLE, peer, 0, LARGE / 8, MPI_DOUBLE, MPI_SUM, window);
    MPI_Win_flush(peer, window);
}

static const struct benchmark {
    const char *name;
    void (*run)(void);
    int needs_lock_all, is_collective;
} BENCHMARKS[] = {
    { "put", put, 1, 0 },
    { "get", get, 1, 0 },
    { "fetch_and_op", fetch_and_op, 1, 0 },
    { "lock", lock, 0, 0 },
    { "fence", fence, 0, 1 },
    { "pscw", pscw, 0, 1 },
    { "put_large", put_large, 1, 0 },
    { "accumulate_large", accumulate_large, 1, 0 },
    { "busy", NULL, 1, 0 },
};

// Returns the seconds that a batch takes on rank 0.
static double time_batch(const struct benchmark *benchmark, int count)
{
    const double start = MPI_Wtime();
    for (int i = 0; i < count; i++)
        benchmark->run();
    double seconds = MPI_Wtime() - start;
    if (benchmark->is_collective)
        MPI_Bcast(&seconds, 1, MPI_DOUBLE, 0, MPI_COMM_WORLD);
    return seconds;
}

static int compare(const void *a, const void *b)
{
    const double x = *(const double *)a, y = *(const double *)b;
    return (x > y) - (x < y);
}

static double median_time(const struct benchmark *benchmark)
{
    int count = 1;
    time_batch(benchmark, 4);
    while (time_batch(benchmark, count) < BATCH_TIME)
        count *= 2;
    double seconds[BATCHES];
    for (int i = 0; i < BATCHES; i++)
        seconds[i] = time_batch(benchmark, count) / count;
    qsort(seconds, BATCHES, sizeof *seconds, compare);
    return seconds[BATCHES / 2];
}

// Rank 1 makes no MPI call but MPI_Wtime for a second, of which rank 0 uses the middle.
static double time_while_target_computes(void)
{
    if (rank == 0)
        fetch_and_op();
    MPI_Barrier(MPI_COMM_WORLD);
    const double origin = MPI_Wtime();
    while (MPI_Wtime() - origin < (rank == 0 ? 0.05 : 1))
        for (volatile int i = 0; i < 10000; i++) {}
    const double start = MPI_Wtime();
    int count = 0;
    for (; rank == 0 && (count == 0 || MPI_Wtime() - origin < 0.9); count++)
        fetch_and_op();
    return count > 0 ? (MPI_Wtime() - start) / count : 0;
}

int main(int argc, char **argv)
{
    int size;
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    MPI_Comm_size(MPI_COMM_WORLD, &size);
    const struct benchmark *benchmark = NULL;
    for (size_t i = 0; argc > 1 && i < sizeof BENCHMARKS / sizeof *BENCHMARKS; i++)
        if (strcmp(argv[1], BENCHMARKS[i].name) == 0)
            benchmark = &BENCHMARKS[i];
    buffer = calloc(2, LARGE);
    if (!benchmark || size != 2 || !buffer) {
        fprintf(stderr, "usage: mpirun -n 2 mpi_rma OPERATION [allocate|create]\n");
        MPI_Abort(MPI_COMM_WORLD, 2);
        return 2;
    }
    peer = 1 - rank;
    MPI_Group world;
    MPI_Comm_group(MPI_COMM_WORLD, &world);
    MPI_Group_incl(world, 1, &peer, &peer_group);
    char *base = buffer + LARGE;
    if (argc > 2 && strcmp(argv[2], "create") == 0)
        MPI_Win_create(base, LARGE, 1, MPI_INFO_NULL, MPI_COMM_WORLD, &window);
    else
        MPI_Win_allocate(LARGE, 1, MPI_INFO_NULL, MPI_COMM_WORLD, &base, &window);
    memset(base, 0, LARGE);
    memset(buffer, 0, LARGE);
    MPI_Win_fence(benchmark->run == fence ? 0 : MPI_MODE_NOSUCCEED, window);

    if (benchmark->needs_lock_all)
        MPI_Win_lock_all(0, window);
    double seconds = 0;
    if (!benchmark->run)
        seconds = time_while_target_computes();
    else if (rank == 0 || benchmark->is_collective)
        seconds = median_time(benchmark);
    if (benchmark->needs_lock_all)
        MPI_Win_unlock_all(window);

    MPI_Win_free(&window);
    if (rank == 0)
        printf("%.3f\n", seconds * 1e6);
    MPI_Finalize();
    return 0;
}
