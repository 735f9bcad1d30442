// Rank 0 prints one word for each rank: its node, local rank, processors and default team size.
#include <mpi.h>
#include <omp.h>
#include <stdio.h>
#include <stdlib.h>

enum { MAX_RANKS = 64, WORD = 64 };

int main(int argc, char **argv)
{
    static char all[MAX_RANKS][WORD];
    char own[WORD];
    int rank, size, team = 0;
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    MPI_Comm_size(MPI_COMM_WORLD, &size);
    if (size > MAX_RANKS)
        MPI_Abort(MPI_COMM_WORLD, 1);
#pragma omp parallel reduction(+ : team)
    team++;
    snprintf(own, sizeof own, "%s/%s/%d/%d", getenv("HOSTNAME"), getenv("OMPI_COMM_WORLD_LOCAL_RANK"),
             omp_get_num_procs(), team);
    MPI_Gather(own, WORD, MPI_CHAR, all, WORD, MPI_CHAR, 0, MPI_COMM_WORLD);
    for (int each = 0; rank == 0 && each < size; each++)
        printf("%s%c", all[each], each + 1 < size ? ' ' : '\n');
    MPI_Finalize();
    return 0;
}
