// A job to look at while it runs: rank R sends 100 * (R + 1) bytes to the next one, then rank 0 prints
// "waiting" and the others wait in a barrier. When the value "go" exists, it prints "went" and all end.
#include <faasm.h>
#include <mpi.h>
#include <stdio.h>
#include <unistd.h>

int main(int argc, char **argv)
{
    static char out[1 << 16], in[1 << 16];
    int rank, size;
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    MPI_Comm_size(MPI_COMM_WORLD, &size);
    MPI_Sendrecv(out, 100 * (rank + 1), MPI_BYTE, (rank + 1) % size, 0, in, sizeof in, MPI_BYTE,
                 MPI_ANY_SOURCE, 0, MPI_COMM_WORLD, MPI_STATUS_IGNORE);
    if (rank == 0) {
        puts("waiting");
        fflush(stdout);
        for (uint64_t len = 0; get_state("go", &len, 0) == NULL; len = 0)
            usleep(50000);
        puts("went");
    }
    MPI_Barrier(MPI_COMM_WORLD);
    return MPI_Finalize();
}
