// Transfers between ranks on different hosts. `links messages|objects BYTES SECONDS` repeats one
// for about that long, and prints the number of transfers and the seconds that they took.
#include <mpi.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#ifdef __wasm__
#include <faasm/objects.h>
#endif

static int rank, ranks;

// A ping-pong between ranks 0 and 1. Returns the number of transfers.
static int exchange_messages(char *buffer, int bytes)
{
    if (rank == 0)
        MPI_Send(buffer, bytes, MPI_BYTE, 1, 0, MPI_COMM_WORLD);
    MPI_Recv(buffer, bytes, MPI_BYTE, !rank, 0, MPI_COMM_WORLD, MPI_STATUS_IGNORE);
    if (rank == 1)
        MPI_Send(buffer, bytes, MPI_BYTE, 0, 0, MPI_COMM_WORLD);
    return 2;
}

// Rank 0 puts an object, and the others get it in turn. It travels once to each of their nodes,
// either as a replica or for the get.
static int share_object(char *buffer, int bytes)
{
#ifdef __wasm__
    faasm_object object;
    if (rank == 0 && object_put(buffer, bytes, &object) != 0)
        MPI_Abort(MPI_COMM_WORLD, 1);
    MPI_Bcast(&object, sizeof object, MPI_BYTE, 0, MPI_COMM_WORLD);
    for (int reader = 1; reader < ranks; ++reader) {
        if (rank == reader && object_get(&object, 0, buffer, bytes) != bytes)
            MPI_Abort(MPI_COMM_WORLD, 1);
        MPI_Barrier(MPI_COMM_WORLD);
    }
    if (rank == 0 && object_release(&object) != 0)
        MPI_Abort(MPI_COMM_WORLD, 1);
#else
    MPI_Abort(MPI_COMM_WORLD, 2);
#endif
    return ranks - 1;
}

int main(int argc, char **argv)
{
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    MPI_Comm_size(MPI_COMM_WORLD, &ranks);
    if (argc != 4)
        MPI_Abort(MPI_COMM_WORLD, 2);
    const int use_objects = strcmp(argv[1], "objects") == 0, bytes = atoi(argv[2]);
    const double seconds = atof(argv[3]);
    char *buffer = memset(malloc(bytes), 1, bytes);
    MPI_Barrier(MPI_COMM_WORLD);
    const double begun = MPI_Wtime();
    long transfers = 0;
    do {
        // The first byte tells the other ranks whether another round follows.
        if (rank == 0)
            buffer[0] = MPI_Wtime() - begun < seconds;
        transfers += use_objects ? share_object(buffer, bytes) : exchange_messages(buffer, bytes);
    } while (buffer[0]);
    if (rank == 0)
        printf("%ld %f\n", transfers, MPI_Wtime() - begun);
    MPI_Finalize();
}
