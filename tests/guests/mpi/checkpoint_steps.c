// A deterministic solver. In each step, every rank changes its memory, passes a number to the next
// rank, appends to one file and overwrites another, and rank 0 prints a line.
//
// The arguments are the MiB of memory for each rank, and either a number of steps or a state key.
// With a key, it runs slowly until that value exists. A third argument is the MiB to print at the end.
#include <errno.h>
#include <faasm.h>
#include <fcntl.h>
#include <mpi.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

// Repeats an operation while a disk is full or replicas are unreachable. The job's deadline bounds that.
#define RETRY(operation) \
    ({ \
        long result; \
        while ((result = (operation)) < 0 && (errno == ENOSPC || errno == EIO)) usleep(100000); \
        result; \
    })

static int create(const char *prefix, int rank, int flags) {
    char path[32];
    snprintf(path, sizeof path, "%s.%d", prefix, rank);
    return open(path, O_WRONLY | O_CREAT | O_EXCL | flags, 0644);
}

int main(int argc, char **argv) {
    int rank, size;
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    MPI_Comm_size(MPI_COMM_WORLD, &size);
    unsigned words = (unsigned)atoi(argv[1]) << 18, steps = atoi(argv[2]);
    unsigned *cells = malloc(words * sizeof *cells), sent = rank, received, sum = 0;
    for (unsigned at = 0; at < words; at++) cells[at] = at * 2654435761u + rank;
    int log = create("log", rank, O_APPEND), dump = create("dump", rank, 0), is_last = 0;

    for (unsigned step = 1; !is_last; step++) {
        // This message is in flight during the collectives.
        MPI_Request request;
        MPI_Isend(&sent, 1, MPI_UNSIGNED, (rank + 1) % size, 0, MPI_COMM_WORLD, &request);
        unsigned *cell = &cells[step * 97 % words];
        MPI_Allreduce(cell, &sum, 1, MPI_UNSIGNED, MPI_SUM, MPI_COMM_WORLD);
        if (rank == 0) {
            printf("step %u:", step);
            fflush(stdout);
            if (steps == 0) usleep(20000);
            is_last = steps ? step == steps : state_size(argv[2]) > 0;
        }
        MPI_Bcast(&is_last, 1, MPI_INT, 0, MPI_COMM_WORLD);
        MPI_Recv(&received, 1, MPI_UNSIGNED, (rank + size - 1) % size, 0, MPI_COMM_WORLD, MPI_STATUS_IGNORE);
        MPI_Wait(&request, MPI_STATUS_IGNORE);
        sent = *cell = *cell * 31 + received + sum;
        if (rank == 0) printf(" %u\n", sent);
        if (RETRY(dprintf(log, "%u %u\n", step, sent)) < 0 || (step % 8 == 0 && RETRY(fsync(log))) ||
            RETRY(pwrite(dump, cells, 100000, step % 64 * 1000)) != 100000) {
            perror("write");
            return 1;
        }
    }
    for (unsigned at = 0; at < words; at++) sum = sum * 31 + cells[at];
    dprintf(log, "memory %u\n", sum);
    for (int line = 0; argc > 3 && line < atoi(argv[3]) << 10; line++) printf("%1023d\n", line);
    return MPI_Finalize();
}
