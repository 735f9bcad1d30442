/* Spawned ranks as parts of a job.
 *
 * usage: spawn_job COMMAND HOST TIMES ACTION
 *
 * Spawns two ranks of COMMAND on HOST ("any" for no preference), TIMES times. They print their rank
 * and node and then perform ACTION: "nothing", "exit", "abort", "trap", "write" or "wait". */
#include "check.h"

static int child(MPI_Comm parent, const char *action) {
    char node[MPI_MAX_PROCESSOR_NAME];
    int rank, length;
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    MPI_Get_processor_name(node, &length);
    printf("%d %s\n", rank, node);
    fflush(stdout);
    MPI_Barrier(MPI_COMM_WORLD);
    if (rank == 1 && strcmp(action, "abort") == 0) MPI_Abort(MPI_COMM_WORLD, 9);
    if (rank == 1 && strcmp(action, "trap") == 0) __builtin_trap();
    if (rank == 1 && strcmp(action, "write") == 0) {
        FILE *file = fopen("child.txt", "w");
        CHECK(file && fputs("from a child", file) >= 0 && fclose(file) == 0);
    }
    if (strcmp(action, "wait") == 0) MPI_Recv(NULL, 0, MPI_INT, 0, 0, parent, MPI_STATUS_IGNORE);
    MPI_Comm_disconnect(&parent);
    MPI_Finalize();
    return strcmp(action, "exit") == 0 ? 7 : 0;
}

int main(int argc, char **argv) {
    MPI_Comm inter;
    MPI_Info info;
    MPI_Init(&argc, &argv);
    MPI_Comm_get_parent(&inter);
    if (inter != MPI_COMM_NULL) return child(inter, argv[1]);
    CHECK(argc == 5);
    MPI_Info_create(&info);
    if (strcmp(argv[2], "any") != 0) MPI_Info_set(info, "host", argv[2]);
    for (int turn = 0; turn < atoi(argv[3]); turn++) {
        MPI_Comm_spawn(argv[1], argv + 4, 2, info, 0, MPI_COMM_WORLD, &inter, MPI_ERRCODES_IGNORE);
        MPI_Comm_disconnect(&inter);
    }
    return MPI_Finalize();
}
