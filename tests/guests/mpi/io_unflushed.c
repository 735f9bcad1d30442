/* Rank 1 writes more than the quota of 1 MiB, so its implicit flush fails. Rank 2, on another node, must get
   errors instead of stale data until the file has been truncated. The argument selects how it learns of the write. */
#include "io.h"

#include <fcntl.h>
#include <sys/file.h>
#include <unistd.h>

static char data[2 << 20];

static void accesses_fail(MPI_File file) {
    char byte = 0;
    MPI_Offset bytes;
    FAILS(MPI_ERR_QUOTA, MPI_File_read_at(file, 0, &byte, 1, MPI_CHAR, IGNORE));
    FAILS(MPI_ERR_QUOTA, MPI_File_get_size(file, &bytes));
    /* The older data would replace this when it is stored. */
    FAILS(MPI_ERR_QUOTA, MPI_File_write_at(file, 0, &byte, 1, MPI_CHAR, IGNORE));
}

/* An unlock discards the file's data before MPI has tried to flush it. */
static void write_and_discard(MPI_File file) {
    const int fd = open("large", O_WRONLY);
    CHECK(flock(fd, LOCK_EX) == 0);
    OK(MPI_File_write_at(file, 0, data, 1, MPI_CHAR, IGNORE));
    CHECK(write(fd, data, sizeof data) > 0 && flock(fd, LOCK_UN) < 0);
}

int main(int argc, char **argv) {
    MPI_File own;
    char byte = 0;
    start();
    CHECK(argc == 2);
    const int discards = strcmp(argv[1], "discard") == 0;
    MPI_File file = scratch_file("large", MPI_INFO_NULL), other = scratch_file("other", MPI_INFO_NULL);
    OK(MPI_File_open(MPI_COMM_SELF, "large", MPI_MODE_RDWR, MPI_INFO_NULL, &own));
    memset(data, 'x', sizeof data);
    /* The result of the write is ignored, because a background flush may fail before it returns. */
    const int count = rank == 1 ? sizeof data : 0;
    if (strcmp(argv[1], "recall") == 0) {
        MPI_File_write_at_all(file, 0, data, count, MPI_CHAR, IGNORE);
        OK(MPI_File_write_at_all(other, 0, data, 0, MPI_CHAR, IGNORE));
    } else if (rank == 1) {
        if (discards) write_and_discard(file);
        else MPI_File_write_at(file, 0, data, count, MPI_CHAR, IGNORE);
        MPI_Send(NULL, 0, MPI_INT, 0, 0, WORLD);
    } else if (rank == 0) {
        MPI_Recv(NULL, 0, MPI_INT, 1, 0, WORLD, IGNORE);
        MPI_Send(NULL, 0, MPI_INT, 2, 0, WORLD);
    } else if (rank == 2) {
        MPI_Recv(NULL, 0, MPI_INT, 0, 0, WORLD, IGNORE);
    }
    if (rank == 2) {
        accesses_fail(file);
        accesses_fail(own);
        CHECK(size_of(other) == 0);
        /* Rank 1 cannot recover from a discard. */
        if (discards) MPI_Abort(WORLD, 42);
        MPI_Send(NULL, 0, MPI_INT, 1, 0, WORLD);
    } else if (rank == 1) {
        MPI_Recv(NULL, 0, MPI_INT, 2, 0, WORLD, IGNORE);
        OK(MPI_File_read_at(file, 0, &byte, 1, MPI_CHAR, IGNORE));
        CHECK(byte == 'x');
    }
    OK(MPI_File_set_size(file, 0));
    CHECK(size_of(file) == 0 && size_of(own) == 0);
    close_file(&own);
    close_file(&file);
    close_file(&other);
    MPI_Finalize();
}
