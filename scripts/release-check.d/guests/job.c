// Fills its memory, waits until the value `resumed` exists, and checks that the memory is unchanged.
#include <assert.h>
#include <faasm.h>
#include <mpi.h>
#include <stdio.h>
#include <unistd.h>

enum { COUNT = 1 << 16, POLL_MICROSECONDS = 200000 };

static volatile int numbers[COUNT];

int main(int argc, char **argv)
{
    // This fails if a resumed job starts from the beginning instead of its checkpoint.
    assert(state_size("resumed") < 0);

    int rank;
    int size;
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    MPI_Comm_size(MPI_COMM_WORLD, &size);
    for (int i = 0; i < COUNT; i++)
        numbers[i] = i * size + rank;

    int is_resumed = 0;
    while (!is_resumed) {
        usleep(POLL_MICROSECONDS);
        is_resumed = state_size("resumed") > 0;
        MPI_Allreduce(MPI_IN_PLACE, &is_resumed, 1, MPI_INT, MPI_LOR, MPI_COMM_WORLD);
    }

    int intact = 1;
    for (int i = 0; i < COUNT; i++)
        intact &= numbers[i] == i * size + rank;
    MPI_Allreduce(MPI_IN_PLACE, &intact, 1, MPI_INT, MPI_SUM, MPI_COMM_WORLD);
    if (rank == 0)
        printf("%d ranks kept their memory\n", intact);
    MPI_Finalize();
    return 0;
}
