/* Series of small collective writes. Without an argument, it checks that each write is visible after the
   next collective call. With the value of `implicit_sync`, it only writes long series of several kinds. */
#include "io.h"

static int next;

static MPI_Offset offset_of(int row, int column) { return (row * size + column) * (MPI_Offset)sizeof(int); }

static void write_all(MPI_File file, int row, int column, int value) {
    OK(MPI_File_write_at_all(file, offset_of(row, column), &value, 1, MPI_INT, IGNORE));
}

static int read_cell(MPI_File file, int row, int column) {
    int value = -1;
    OK(MPI_File_read_at(file, offset_of(row, column), &value, 1, MPI_INT, IGNORE));
    return value;
}

static void reads_see_earlier_writes(MPI_File file, MPI_File other) {
    for (int row = 0; row < 4; row++) {
        write_all(file, row, rank, 10 + row);
        if (row == 0)
            set_view(file, 0, MPI_BYTE, MPI_BYTE);
        else
            write_all(row == 1 ? other : file, 9, rank, 0);
        /* The others make no call that flushes. */
        if (rank == row % size)
            CHECK(read_cell(file, row, next) == 10 + row);
    }
}

static void the_size_includes_earlier_writes(MPI_File file, MPI_File other) {
    MPI_Offset end;
    write_all(file, 0, size - 1 - rank, 1);
    write_all(other, 0, rank, 1);
    CHECK(rank != 1 || size_of(file) == offset_of(1, 0));
    write_all(file, 1, size - 1 - rank, 1);
    write_all(other, 0, rank, 1);
    if (rank == 1) {
        OK(MPI_File_seek(file, 0, MPI_SEEK_END));
        OK(MPI_File_get_position(file, &end));
        CHECK(end == offset_of(2, 0));
    }
    write_all(other, 0, rank, 1);
}

static void later_writes_replace_earlier_ones(MPI_File file, MPI_File other) {
    const int last = 7;
    for (int value = 0; value <= last; value++)
        write_all(file, 0, (rank + value) % size, value);
    write_all(file, 1, rank, 0);
    write_all(file, 2, rank, 0);
    OK(MPI_File_write_at(file, offset_of(1, next), &last, 1, MPI_INT, IGNORE));
    OK(MPI_File_write_at(file, offset_of(3, rank), &rank, 1, MPI_INT, IGNORE));
    write_all(file, 3, next, last);
    MPI_File again;
    OK(MPI_File_open(WORLD, "first", MPI_MODE_RDWR, MPI_INFO_NULL, &again));
    write_all(file, 2, rank, 0);
    write_all(again, 2, next, last);
    close_file(&again);
    for (int row = 0; row < 4; row++)
        CHECK(read_cell(file, row, rank) == last);
}

/* Ranks 0 and 1 write, and the reader learns from rank 0 that rank 1 has written. */
static void pass_on_writes(MPI_File file, int reader) {
    MPI_Comm pair;
    MPI_File shared;
    /* The other ranks stay alone, because serving recalls takes a posted receive. */
    MPI_Comm_split(WORLD, rank < 2 ? 0 : rank, 0, &pair);
    OK(MPI_File_open(pair, "first", MPI_MODE_RDWR, MPI_INFO_NULL, &shared));
    for (int row = 0; rank < 2 && row < 2; row++)
        write_all(shared, row, rank, 5);
    if (rank == 0)
        MPI_Send(NULL, 0, MPI_INT, reader, 0, WORLD);
    if (rank == 1)
        MPI_Recv(NULL, 0, MPI_INT, reader, 0, WORLD, IGNORE);
    if (rank == reader) {
        /* A posted receive would keep the sender off the fast path. */
        for (int has_arrived = 0; !has_arrived;)
            MPI_Iprobe(0, 0, WORLD, &has_arrived, IGNORE);
        MPI_Recv(NULL, 0, MPI_INT, 0, 0, WORLD, IGNORE);
        CHECK(read_cell(file, 0, 1) == 5);
        MPI_Send(NULL, 0, MPI_INT, 1, 0, WORLD);
    }
    close_file(&shared);
    MPI_Comm_free(&pair);
}

static void a_signal_passes_on_the_writes_of_others(MPI_File file, MPI_File other) { pass_on_writes(file, 2); }

/* Ranks 0 and 3 share a node, so their message is eligible for the fast path. */
static void a_local_signal_passes_them_on_too(MPI_File file, MPI_File other) { pass_on_writes(file, 3); }

static void long_series(MPI_File file, MPI_File other) {
    enum { ROWS = 150 };
    for (int row = 0; row < ROWS; row++) {
        write_all(file, row, rank, row);
        write_all(file, ROWS, rank, row);
        set_view(other, offset_of(row, rank), MPI_INT, MPI_INT);
        OK(MPI_File_write_all_begin(other, &row, 1, MPI_INT));
        OK(MPI_File_write_all_end(other, &row, IGNORE));
    }
    sync_all(file);
    CHECK(read_cell(file, 1, next) == 1 && read_cell(file, ROWS, next) == ROWS - 1);
}

static void run(void (*scenario)(MPI_File, MPI_File), MPI_Info info) {
    MPI_File file = scratch_file("first", info), other = scratch_file("second", info);
    scenario(file, other);
    close_file(&file);
    close_file(&other);
}

int main(int argc, char **argv) {
    MPI_Info info;
    start();
    next = (rank + 1) % size;
    MPI_Info_create(&info);
    if (argc > 1) {
        MPI_Info_set(info, "implicit_sync", argv[1]);
        run(long_series, info);
    } else {
        run(reads_see_earlier_writes, info);
        run(the_size_includes_earlier_writes, info);
        run(later_writes_replace_earlier_ones, info);
        run(a_signal_passes_on_the_writes_of_others, info);
        run(a_local_signal_passes_them_on_too, info);
    }
    MPI_Info_free(&info);
    MPI_Finalize();
}
