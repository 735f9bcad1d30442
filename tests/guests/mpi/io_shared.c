/* The shared file pointer, sequential files, atomic mode and the visibility of writes. */
#include "io.h"

static MPI_Offset shared_position(MPI_File file) {
    MPI_Offset position;
    MPI_Barrier(WORLD);
    OK(MPI_File_get_position_shared(file, &position));
    MPI_Barrier(WORLD);
    return position;
}

static void shared_pointer(void) {
    enum { RECORDS = 20 };
    MPI_File file = scratch_file("shared", MPI_INFO_NULL);
    MPI_Request requests[RECORDS];
    MPI_Status status;
    int records[RECORDS], sum = 0, value;
    set_view(file, 8, MPI_INT, periodic(1, 2, MPI_INT));
    for (int i = 0; i < RECORDS; i++) {
        records[i] = rank * RECORDS + i;
        requests[i] = MPI_REQUEST_NULL;
        if (i % 2)
            OK(MPI_File_write_shared(file, &records[i], 1, MPI_INT, IGNORE));
        else
            OK(MPI_File_iwrite_shared(file, &records[i], 1, MPI_INT, &requests[i]));
    }
    MPI_Waitall(RECORDS, requests, MPI_STATUSES_IGNORE);
    const int total = size * RECORDS;
    CHECK(shared_position(file) == total);
    sync_all(file);
    OK(MPI_File_seek_shared(file, -total, MPI_SEEK_END));
    for (int i = 0; i < RECORDS; i++) {
        OK(MPI_File_read_shared(file, &value, 1, MPI_INT, &status));
        CHECK(count_of(&status, MPI_INT) == 1);
        sum += value;
    }
    MPI_Allreduce(MPI_IN_PLACE, &sum, 1, MPI_INT, MPI_SUM, WORLD);
    CHECK(sum == total * (total - 1) / 2);
    set_view(file, 0, MPI_INT, MPI_INT);
    CHECK(shared_position(file) == 0);
    close_file(&file);
}

/* Rank r accesses r elements. */
static void ordered(void) {
    MPI_File file = scratch_file("ordered", MPI_INFO_NULL);
    MPI_Status status;
    int *data = calloc(size, sizeof *data), *back = calloc(size, sizeof *back);
    const int before = rank * (rank - 1) / 2, total = size * (size - 1) / 2;
    for (int i = 0; i < rank; i++)
        data[i] = before + i;
    set_view(file, 0, MPI_INT, MPI_INT);
    OK(MPI_File_write_ordered(file, data, rank, MPI_INT, &status));
    CHECK(count_of(&status, MPI_INT) == rank);
    OK(MPI_File_write_ordered_begin(file, data, rank, MPI_INT));
    FAILS(MPI_ERR_IO, MPI_File_write_ordered_begin(file, data, rank, MPI_INT));
    OK(MPI_File_write_ordered_end(file, data, &status));
    CHECK(shared_position(file) == 2 * total);
    sync_all(file);
    for (int i = 0, value; i < 2 * total; i++)
        CHECK(MPI_File_read(file, &value, 1, MPI_INT, IGNORE) == MPI_SUCCESS && value == i % total);
    OK(MPI_File_seek_shared(file, -total, MPI_SEEK_CUR));
    OK(MPI_File_read_ordered(file, back, rank, MPI_INT, IGNORE));
    CHECK(memcmp(data, back, rank * sizeof *data) == 0);
    close_file(&file);
}

static void sequential(void) {
    MPI_File file;
    MPI_Datatype etype, filetype;
    MPI_Offset displacement;
    char representation[MPI_MAX_DATAREP_STRING];
    const int mode = MPI_MODE_CREATE | MPI_MODE_WRONLY | MPI_MODE_SEQUENTIAL | MPI_MODE_DELETE_ON_CLOSE;
    OK(MPI_File_open(WORLD, "sequential", mode, MPI_INFO_NULL, &file));
    FAILS(MPI_ERR_UNSUPPORTED_OPERATION, MPI_File_write_at(file, 0, "a", 1, MPI_CHAR, IGNORE));
    FAILS(MPI_ERR_UNSUPPORTED_OPERATION, MPI_File_seek(file, 0, MPI_SEEK_SET));
    OK(MPI_File_write_ordered(file, "abc", 3, MPI_CHAR, IGNORE));
    set_view(file, MPI_DISPLACEMENT_CURRENT, MPI_INT, MPI_INT);
    OK(MPI_File_get_view(file, &displacement, &etype, &filetype, representation));
    CHECK(displacement == 3 * size);
    OK(MPI_File_write_shared(file, &rank, 1, MPI_INT, IGNORE));
    sync_all(file);
    CHECK(size_of(file) == 7 * size);
    close_file(&file);
}

/* All ranks overwrite the same scattered elements. No read may see parts of two writes. */
static void atomic_mode(void) {
    enum { ELEMENTS = 3000 };
    static int data[ELEMENTS];
    MPI_Info info;
    MPI_Info_create(&info);
    MPI_Info_set(info, "implicit_sync", "false");
    MPI_File file = scratch_file("atomic", info);
    int is_atomic;
    set_view(file, 0, MPI_INT, periodic(30, 31, MPI_INT));
    OK(MPI_File_set_atomicity(file, 1));
    CHECK(MPI_File_get_atomicity(file, &is_atomic) == MPI_SUCCESS && is_atomic);
    for (int round = 0; round < 6; round++) {
        for (int i = 0; i < ELEMENTS; i++)
            data[i] = round * size + rank;
        OK(MPI_File_write_at(file, 0, data, ELEMENTS, MPI_INT, IGNORE));
        OK(MPI_File_read_at(file, 0, data, ELEMENTS, MPI_INT, IGNORE));
        for (int i = 0; i < ELEMENTS; i++)
            CHECK(data[i] == data[0]);
    }
    MPI_Barrier(WORLD);
    if (rank == size - 1)
        OK(MPI_File_write_at(file, 0, &(int){-5}, 1, MPI_INT, IGNORE));
    MPI_Barrier(WORLD);
    CHECK(MPI_File_read_at(file, 0, data, 1, MPI_INT, IGNORE) == MPI_SUCCESS && data[0] == -5);
    close_file(&file);
}

/* Beyond the standard, and as on a POSIX file system: a barrier is enough to order accesses. */
static void visibility_without_sync(void) {
    MPI_File file = scratch_file("visible", MPI_INFO_NULL);
    for (int round = 0, value; round < 2 * size; round++) {
        if (rank == round % size)
            OK(MPI_File_write_at(file, 0, &round, 1, MPI_INT, IGNORE));
        MPI_Barrier(WORLD);
        CHECK(size_of(file) == 4);
        CHECK(MPI_File_read_at(file, 0, &value, 1, MPI_INT, IGNORE) == MPI_SUCCESS && value == round);
        MPI_Barrier(WORLD);
    }
    close_file(&file);
}

int main(void) {
    start();
    shared_pointer();
    ordered();
    sequential();
    atomic_mode();
    visibility_without_sync();
    MPI_Finalize();
    return 0;
}
