// Arguments: MILLISECONDS [MIB]. Each rank fills that much memory, and sleeps. Rank 0 then prints its
// default number of threads, and writes the same to the file "result".
#include <mpi.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

// A program without threads always sees one processor.
static void *count_processors(void *count) {
    *(long *)count = sysconf(_SC_NPROCESSORS_ONLN);
    return NULL;
}

int main(int argc, char **argv) {
    int rank;
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    size_t bytes = argc > 2 ? (size_t)atoi(argv[2]) << 20 : 1;
    char *volatile memory = malloc(bytes);
    if (memory == NULL) MPI_Abort(MPI_COMM_WORLD, 12);
    memset(memory, 1, bytes);
    usleep(atoi(argv[1]) * 1000u);
    MPI_Barrier(MPI_COMM_WORLD);
    if (rank == 0) {
        long threads;
        pthread_t thread;
        if (pthread_create(&thread, NULL, count_processors, &threads) != 0) return 1;
        pthread_join(thread, NULL);
        FILE *file = fopen("result", "w");
        if (file == NULL || fprintf(file, "%ld\n", threads) < 0 || fclose(file) != 0) return 1;
        printf("threads %ld\n", threads);
    }
    return MPI_Finalize();
}
