// Ranks that start from a snapshot. LEAVE makes the initialization call MPI_Init.
#include <faasm/core.h>
#include <mpi.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

static int base;

FAASM_ZYGOTE()
{
    base = 100;
    return getenv("LEAVE") != NULL ? MPI_Init(NULL, NULL) : 0;
}

int main(int argc, char **argv)
{
    int rank, sum;
    char directory[256];
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    base += atoi(getenv("PMI_RANK")) + rank;
    MPI_Reduce(&base, &sum, 1, MPI_INT, MPI_SUM, 0, MPI_COMM_WORLD);
    if (rank == 0) {
        FILE *const file = fopen("result", "w");
        printf("sum %d, directory %s, file %d\n", sum, getcwd(directory, sizeof directory), file != NULL);
    }
    return MPI_Finalize();
}
