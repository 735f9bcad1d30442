// An MPI program: its ranks are spread over the nodes. `faasm run -n 8` starts eight.
#include <mpi.h>

#include <stdio.h>

int main(int argc, char **argv)
{
    int rank, size, len, sum;
    char node[MPI_MAX_PROCESSOR_NAME];

    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    MPI_Comm_size(MPI_COMM_WORLD, &size);
    MPI_Get_processor_name(node, &len);
    printf("Hello from rank %d of %d on %s\n", rank, size, node);

    MPI_Reduce(&rank, &sum, 1, MPI_INT, MPI_SUM, 0, MPI_COMM_WORLD);
    if (rank == 0)
        printf("The ranks add up to %d\n", sum);
    return MPI_Finalize();
}
