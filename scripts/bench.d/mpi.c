// What scripts/bench mpi measures: the same program for faasm and for another MPI.
//
// usage: mpi latency|polling|shared|bandwidth|barrier|jacobi N SWEEPS|nothing
//        mpi allreduce|bcast|allgather|alltoall COUNT
//
// Rank 0 prints numbers: microseconds a time, MB/s for the bandwidth, seconds in all and in MPI for
// jacobi.
#include <math.h>
#include <mpi.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#ifdef __wasm__
#include <faasm.h>
#endif

static int rank, size;

static void *make(size_t bytes)
{
    void *made = calloc(bytes + 1, 1);
    if (!made)
        MPI_Abort(MPI_COMM_WORLD, 2);
    return made;
}

// Receives by MPI_Recv, or by MPI_Test in a loop.
static void receive(char *buffer, int bytes, int from, int polls)
{
    if (!polls) {
        MPI_Recv(buffer, bytes, MPI_BYTE, from, 1, MPI_COMM_WORLD, MPI_STATUS_IGNORE);
        return;
    }
    MPI_Request request;
    MPI_Irecv(buffer, bytes, MPI_BYTE, from, 1, MPI_COMM_WORLD, &request);
    for (int done = 0; !done;)
        MPI_Test(&request, &done, MPI_STATUS_IGNORE);
}

// Half a round trip of so many bytes between ranks 0 and 1, in microseconds.
static double half_trip(int bytes, int times, int polls)
{
    char *buffer = make((size_t)bytes);
    MPI_Barrier(MPI_COMM_WORLD);
    const double begun = MPI_Wtime();
    for (int turn = 0; turn < times; turn++) {
        if (rank == 0) {
            MPI_Send(buffer, bytes, MPI_BYTE, 1, 1, MPI_COMM_WORLD);
            receive(buffer, bytes, 1, polls);
        } else if (rank == 1) {
            receive(buffer, bytes, 0, polls);
            MPI_Send(buffer, bytes, MPI_BYTE, 0, 1, MPI_COMM_WORLD);
        }
    }
    const double took = MPI_Wtime() - begun;
    MPI_Barrier(MPI_COMM_WORLD);
    free(buffer);
    return took * 1e6 / times / 2;
}

// Bytes a second in one direction, several messages under way, in MB/s.
static double bandwidth(int bytes, int times)
{
    enum { UNDER_WAY = 8 };
    char *buffer = make((size_t)bytes * UNDER_WAY), word = 0;
    MPI_Request requests[UNDER_WAY];
    MPI_Barrier(MPI_COMM_WORLD);
    const double begun = MPI_Wtime();
    for (int turn = 0; turn < times; turn++) {
        for (int i = 0; i < UNDER_WAY; i++) {
            char *at = buffer + (size_t)i * (size_t)bytes;
            if (rank == 0)
                MPI_Isend(at, bytes, MPI_BYTE, 1, 2, MPI_COMM_WORLD, &requests[i]);
            else
                MPI_Irecv(at, bytes, MPI_BYTE, 0, 2, MPI_COMM_WORLD, &requests[i]);
        }
        MPI_Waitall(UNDER_WAY, requests, MPI_STATUSES_IGNORE);
        if (rank == 0)
            MPI_Recv(&word, 1, MPI_BYTE, 1, 3, MPI_COMM_WORLD, MPI_STATUS_IGNORE);
        else
            MPI_Send(&word, 1, MPI_BYTE, 0, 3, MPI_COMM_WORLD);
    }
    const double took = MPI_Wtime() - begun;
    free(buffer);
    return (double)bytes * UNDER_WAY * times / took / 1e6;
}

static double collective(const char *what, int count, int times)
{
    double *from = make(sizeof(double) * (size_t)count), *to = make(sizeof(double) * (size_t)count);
    // Pages that nobody has written are all the same one, which is quicker to read than data.
    for (int at = 0; at < count; at++)
        from[at] = to[at] = rank + at;
    MPI_Barrier(MPI_COMM_WORLD);
    const double begun = MPI_Wtime();
    for (int turn = 0; turn < times; turn++) {
        if (strcmp(what, "barrier") == 0)
            MPI_Barrier(MPI_COMM_WORLD);
        else if (strcmp(what, "allreduce") == 0)
            MPI_Allreduce(from, to, count, MPI_DOUBLE, MPI_SUM, MPI_COMM_WORLD);
        else if (strcmp(what, "bcast") == 0)
            MPI_Bcast(from, count, MPI_DOUBLE, turn % size, MPI_COMM_WORLD);
        else if (strcmp(what, "allgather") == 0)
            MPI_Allgather(from, count / size, MPI_DOUBLE, to, count / size, MPI_DOUBLE,
                          MPI_COMM_WORLD);
        else
            MPI_Alltoall(from, count / size, MPI_DOUBLE, to, count / size, MPI_DOUBLE,
                         MPI_COMM_WORLD);
    }
    const double took = MPI_Wtime() - begun;
    free(from);
    free(to);
    return took * 1e6 / times;
}

// Rows of a plate are dealt out; edges go to the neighbours.
static void jacobi(int n, int sweeps)
{
    const int first = (int)((long long)n * rank / size);
    const int rows = (int)((long long)n * (rank + 1) / size) - first, width = n + 2;
    double *now = make(sizeof(double) * (size_t)(rows + 2) * (size_t)width);
    double *next = make(sizeof(double) * (size_t)(rows + 2) * (size_t)width);
    const int up = rank > 0 ? rank - 1 : MPI_PROC_NULL;
    const int down = rank + 1 < size ? rank + 1 : MPI_PROC_NULL;
    if (rank == 0)
        for (int col = 0; col < width; col++)
            now[col] = next[col] = 100;
    double most = 0, all = 0, talked = 0;
    MPI_Barrier(MPI_COMM_WORLD);
    const double begun = MPI_Wtime();
    for (int turn = 0; turn < sweeps; turn++) {
        double before = MPI_Wtime();
        MPI_Sendrecv(now + width, width, MPI_DOUBLE, up, 1, now + (size_t)(rows + 1) * (size_t)width,
                     width, MPI_DOUBLE, down, 1, MPI_COMM_WORLD, MPI_STATUS_IGNORE);
        MPI_Sendrecv(now + (size_t)rows * (size_t)width, width, MPI_DOUBLE, down, 2, now, width,
                     MPI_DOUBLE, up, 2, MPI_COMM_WORLD, MPI_STATUS_IGNORE);
        talked += MPI_Wtime() - before;
        most = 0;
        for (int row = 1; row <= rows; row++) {
            const double *from = now + (size_t)row * (size_t)width;
            double *to = next + (size_t)row * (size_t)width;
            for (int col = 1; col <= n; col++)
                to[col] = 0.25 * (from[col - width] + from[col + width] + from[col - 1] + from[col + 1]);
            most = fmax(most, fabs(to[n / 2] - from[n / 2]));
        }
        double *swapped = now;
        now = next;
        next = swapped;
        if (turn % 10 == 9) {
            before = MPI_Wtime();
            MPI_Allreduce(&most, &all, 1, MPI_DOUBLE, MPI_MAX, MPI_COMM_WORLD);
            talked += MPI_Wtime() - before;
        }
    }
    MPI_Barrier(MPI_COMM_WORLD);
    if (rank == 0)
        printf("%.6f %.6f\n", MPI_Wtime() - begun, talked);
    free(now);
    free(next);
}

// The same half trip through memory that both ranks have mapped, without any call: what the cores
// allow.
static double shared_half_trip(int times)
{
    const int line = 128 / sizeof(long long);
    const size_t bytes = 2 * line * sizeof(long long);
#ifdef __wasm__
    uint64_t len = bytes;
    volatile long long *cells = (volatile long long *)get_state("cells", &len, FAASM_STATE_CREATE);
#else
    volatile long long *cells;
    MPI_Win window;
    MPI_Aint len;
    int unit;
    MPI_Win_allocate_shared(rank == 0 ? bytes : 0, 1, MPI_INFO_NULL, MPI_COMM_WORLD, &cells, &window);
    MPI_Win_shared_query(window, 0, &len, &unit, &cells);
#endif
    if (!cells)
        MPI_Abort(MPI_COMM_WORLD, 2);
    volatile long long *mine = cells + rank * line, *other = cells + (1 - rank) * line;
    *mine = 0;
    MPI_Barrier(MPI_COMM_WORLD);
    const double begun = MPI_Wtime();
    for (int turn = 1; turn <= times; turn++) {
        while (*other < turn - 1 + rank) {
        }
        *mine = turn;
    }
    const double took = MPI_Wtime() - begun;
    MPI_Barrier(MPI_COMM_WORLD);
    return took * 1e6 / times / 2;
}

int main(int argc, char **argv)
{
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    MPI_Comm_size(MPI_COMM_WORLD, &size);
    const char *what = argc > 1 ? argv[1] : "nothing";
    const int count = argc > 2 ? atoi(argv[2]) : 1;
    double found = 0;
    const int polls = strcmp(what, "polling") == 0;
    if (polls || strcmp(what, "latency") == 0) {
        half_trip(8, 200, polls);
        found = half_trip(8, 5000, polls);
    } else if (strcmp(what, "shared") == 0 && size == 2)
        found = shared_half_trip(200000);
    else if (strcmp(what, "bandwidth") == 0) {
        bandwidth(2 << 20, 5);
        found = bandwidth(2 << 20, 40);
    } else if (strcmp(what, "jacobi") == 0)
        jacobi(count, argc > 3 ? atoi(argv[3]) : 100);
    else if (strcmp(what, "nothing") != 0) {
        const int times = count > 10000 ? 50 : 1000;
        collective(what, count, times / 10);
        found = collective(what, count, times);
    }
    if (rank == 0 && found > 0)
        printf("%.3f\n", found);
    MPI_Finalize();
    return 0;
}
