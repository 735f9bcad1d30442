/* Each rank prints the first line of the file that its argument names. */
#include <mpi.h>
#include <stdio.h>

int main(int argc, char **argv) {
    int rank, size;
    char line[100];
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    MPI_Comm_size(MPI_COMM_WORLD, &size);
    FILE *file = fopen(argv[1], "r");
    if (file == NULL || fgets(line, sizeof line, file) == NULL) {
        perror(argv[1]);
        return 2;
    }
    printf("rank %d of %d: %s\n", rank, size, line);
    return MPI_Finalize();
}
