/* Each rank prints its node, and the first line of the file that its argument names. */
#include <mpi.h>
#include <stdio.h>

int main(int argc, char **argv) {
    int rank, len;
    char line[100], node[MPI_MAX_PROCESSOR_NAME];
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    MPI_Get_processor_name(node, &len);
    FILE *file = fopen(argv[1], "r");
    if (file == NULL || fgets(line, sizeof line, file) == NULL) {
        perror(argv[1]);
        return 2;
    }
    printf("rank %d on %s: %s\n", rank, node, line);
    return MPI_Finalize();
}
