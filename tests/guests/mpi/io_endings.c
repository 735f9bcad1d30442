/* What becomes of written data when a job does not close its file normally. The argument selects the case. */
#include <unistd.h>

#include "io.h"

enum { CHUNK = 1 << 20, MAX_CHUNKS = 200 };

/* Writes until the quota is exhausted. Every rank must learn of it, and truncation must still work. */
static void exhaust_quota(MPI_File file, int truncates) {
    static char data[CHUNK];
    int code = MPI_SUCCESS;
    memset(data, 1 + rank, sizeof data);
    set_view(file, 64 * rank, MPI_BYTE, periodic(64, 64 * size, MPI_BYTE));
    for (int chunk = 0; chunk < MAX_CHUNKS && code == MPI_SUCCESS; chunk++) {
        code = MPI_File_write_all(file, data, CHUNK, MPI_BYTE, IGNORE);
        if (code == MPI_SUCCESS)
            code = MPI_File_sync(file);
        if (code != MPI_SUCCESS && !truncates) {
            /* Nodes exchange their usage once a second, and the files of earlier jobs are freed in the background.
             * The quota is exhausted for good only if the error persists. */
            FAILS(MPI_ERR_QUOTA, code);
            sleep(3);
            code = MPI_File_sync(file);
        }
    }
    FAILS(MPI_ERR_QUOTA, code);
    if (truncates)
        OK(MPI_File_set_size(file, 0));
    FAILS(truncates ? MPI_SUCCESS : MPI_ERR_QUOTA, MPI_File_close(&file));
}

/* The last rank exits. The collective calls of the others fail instead of waiting for it. */
static void lose_rank(MPI_File file) {
    static char data[CHUNK];
    MPI_Comm_set_errhandler(WORLD, MPI_ERRORS_RETURN);
    set_view(file, 64 * rank, MPI_BYTE, periodic(64, 64 * size, MPI_BYTE));
    if (rank == size - 1)
        exit(0);
    CHECK(MPI_File_write_all(file, data, CHUNK, MPI_BYTE, IGNORE) != MPI_SUCCESS);
    CHECK(MPI_File_close(&file) != MPI_SUCCESS);
    puts("survived");
}

/* Rank 1 traps while the flush of its first write is deferred. The others cannot know if it was stored. */
static void lose_deferred_write(MPI_File file) {
    char byte = 0;
    MPI_Comm_set_errhandler(WORLD, MPI_ERRORS_RETURN);
    MPI_Barrier(WORLD);
    OK(MPI_File_write_at_all(file, rank, "x", 1, MPI_CHAR, IGNORE));
    MPI_File_write_at_all(file, size + rank, "y", 1, MPI_CHAR, IGNORE);
    if (rank == 1)
        __builtin_trap();
    CHECK(MPI_Recv(NULL, 0, MPI_INT, 1, 0, WORLD, IGNORE) != MPI_SUCCESS);
    for (int writer = 0; writer < size; writer++)
        CHECK(MPI_File_read_at(file, writer, &byte, 1, MPI_CHAR, IGNORE) != MPI_SUCCESS);
    puts("survived");
}

int main(int argc, char **argv) {
    MPI_File file;
    MPI_Request request;
    start();
    CHECK(argc == 2);
    OK(MPI_File_open(WORLD, argv[1], MPI_MODE_CREATE | MPI_MODE_RDWR, MPI_INFO_NULL, &file));
    if (strcmp(argv[1], "open") == 0) {
        OK(MPI_File_iwrite_at(file, rank, &"abcdefgh"[rank % 8], 1, MPI_CHAR, &request));
        MPI_Request_free(&request);
    } else if (strcmp(argv[1], "lost") == 0) {
        lose_rank(file);
    } else if (strcmp(argv[1], "deferred") == 0) {
        lose_deferred_write(file);
    } else {
        exhaust_quota(file, strcmp(argv[1], "truncated") == 0);
    }
    MPI_Finalize();
    return 0;
}
