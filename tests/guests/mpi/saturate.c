/* `saturate SECONDS`: all ranks send each other as much as the network takes, in long and in short messages,
 * and check every byte's sender. Rank 0 prints how many rounds there were. */
#include "check.h"

#include <stdlib.h>
#include <string.h>

enum { LONG = 2 << 20, SHORT = 16 << 10, SHORT_TIMES = 32 };

static void exchange(char *out, char *in, int bytes, int rank, int size) {
    memset(out, rank + 1, (size_t)bytes * (size_t)size);
    CHECK(MPI_Alltoall(out, bytes, MPI_BYTE, in, bytes, MPI_BYTE, MPI_COMM_WORLD) == MPI_SUCCESS);
    for (int at = 0; at < bytes * size; at++) CHECK(in[at] == at / bytes + 1);
}

int main(int argc, char **argv) {
    int rank, size, rounds = 0;
    CHECK(MPI_Init(&argc, &argv) == MPI_SUCCESS && argc > 1);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    MPI_Comm_size(MPI_COMM_WORLD, &size);
    char *out = malloc((size_t)LONG * (size_t)size), *in = malloc((size_t)LONG * (size_t)size);
    CHECK(out && in);
    const double until = MPI_Wtime() + atof(argv[1]);
    for (int goes_on = 1; goes_on; rounds++) {
        exchange(out, in, LONG, rank, size);
        for (int time = 0; time < SHORT_TIMES; time++) exchange(out, in, SHORT, rank, size);
        goes_on = MPI_Wtime() < until;
        MPI_Bcast(&goes_on, 1, MPI_INT, 0, MPI_COMM_WORLD);
    }
    if (rank == 0) printf("%d\n", rounds);
    CHECK(MPI_Finalize() == MPI_SUCCESS);
    return 0;
}
