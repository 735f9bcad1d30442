// Rank 0 is busy in the way that the argument names, and rank 1 waits for it in a receive. After SIGUSR1,
// they meet and report it. After SIGTERM, they write a file and exit. SIGUSR2 has no handler.
#include <mpi.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

static volatile sig_atomic_t received;
static int rank;

static void on_signal(int number) {
    received = number;
    if (rank == 1) write(1, "rank 1 is in its handler\n", 25);
}

int main(int argc, char **argv) {
    int number = 0, flag;
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    signal(SIGUSR1, on_signal);
    if (argc == 2) signal(SIGTERM, on_signal);
    while (number != SIGTERM) {
        MPI_Barrier(MPI_COMM_WORLD);
        if (rank == 0) {
            dprintf(1, "ready after %d\n", number);
            if (strcmp(argv[1], "sleep") == 0 && sleep(1000) == 0) return 2;
            while (!received) MPI_Iprobe(1, 0, MPI_COMM_WORLD, &flag, MPI_STATUS_IGNORE);
            number = received;
            MPI_Send(&number, 1, MPI_INT, 1, 0, MPI_COMM_WORLD);
        } else {
            MPI_Recv(&number, 1, MPI_INT, 0, 0, MPI_COMM_WORLD, MPI_STATUS_IGNORE);
            while (!received) usleep(1000);
        }
        received = 0;
    }
    FILE *file = fopen(rank == 0 ? "restart.0" : "restart.1", "w");
    fputs("saved", file);
    fclose(file);
    return MPI_Finalize();
}
