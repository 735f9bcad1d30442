/* Opening and deleting files, their sizes and hints, error classes, and POSIX access to the same files. */
#include "io.h"

#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

static int open_with(const char *name, int mode, MPI_File *file) {
    return MPI_File_open(WORLD, name, mode, MPI_INFO_NULL, file);
}

static void delete_file(const char *name) {
    MPI_Barrier(WORLD);
    if (rank == 0) {
        OK(MPI_File_delete(name, MPI_INFO_NULL));
        FAILS(MPI_ERR_NO_SUCH_FILE, MPI_File_delete(name, MPI_INFO_NULL));
    }
    MPI_Barrier(WORLD);
}

static void access_modes(void) {
    MPI_File file;
    MPI_Offset position;
    MPI_Group group, world;
    int value = 7, mode, comparison;
    FAILS(MPI_ERR_AMODE, open_with("modes", MPI_MODE_CREATE, &file));
    FAILS(MPI_ERR_AMODE, open_with("modes", MPI_MODE_RDONLY | MPI_MODE_CREATE, &file));
    FAILS(MPI_ERR_AMODE, open_with("modes", MPI_MODE_RDWR | MPI_MODE_SEQUENTIAL, &file));
    FAILS(MPI_ERR_NO_SUCH_FILE, open_with("modes", MPI_MODE_RDWR, &file));
    FAILS(MPI_ERR_NO_SUCH_FILE, open_with("absent/modes", MPI_MODE_RDWR | MPI_MODE_CREATE, &file));
    const int create = MPI_MODE_WRONLY | MPI_MODE_CREATE | MPI_MODE_EXCL;
    OK(open_with("ufs:modes", create, &file));
    OK(MPI_File_get_amode(file, &mode));
    OK(MPI_File_get_group(file, &group));
    MPI_Comm_group(WORLD, &world);
    MPI_Group_compare(group, world, &comparison);
    CHECK(mode == create && comparison == MPI_IDENT);
    FAILS(MPI_ERR_ACCESS, MPI_File_read(file, &value, 1, MPI_INT, IGNORE));
    FAILS(MPI_ERR_ARG, MPI_File_write_at(file, -1, &value, 1, MPI_INT, IGNORE));
    FAILS(MPI_ERR_COUNT, MPI_File_write(file, &value, -1, MPI_INT, IGNORE));
    FAILS(MPI_ERR_TYPE, MPI_File_write(file, &value, 1, MPI_DATATYPE_NULL, IGNORE));
    FAILS(MPI_ERR_ARG, MPI_File_seek(file, -1, MPI_SEEK_SET));
    FAILS(MPI_ERR_UNSUPPORTED_DATAREP, MPI_File_set_view(file, 0, MPI_INT, MPI_INT, "x", MPI_INFO_NULL));
    OK(MPI_File_write_at(file, 4 * rank, &value, 1, MPI_INT, IGNORE));
    close_file(&file);
    if (IS_FAASM)
        FAILS(MPI_ERR_FILE, MPI_File_sync(file));
    FAILS(MPI_ERR_FILE_EXISTS, open_with("modes", create, &file));

    OK(open_with("modes", MPI_MODE_RDONLY | MPI_MODE_APPEND, &file));
    OK(MPI_File_get_position(file, &position));
    CHECK(position == 4 * size);
    OK(MPI_File_get_position_shared(file, &position));
    CHECK(position == 4 * size);
    FAILS(MPI_ERR_READ_ONLY, MPI_File_write(file, &value, 1, MPI_INT, IGNORE));
    close_file(&file);
    delete_file("modes");

    file = scratch_file("temporary", MPI_INFO_NULL);
    close_file(&file);
    FAILS(MPI_ERR_NO_SUCH_FILE, open_with("temporary", MPI_MODE_RDONLY, &file));
}

/* The invalid argument of one rank fails the call on all, and the file stays usable. */
static void collective_errors(void) {
    MPI_File file;
    int value = 0;
    const int is_last = rank == size - 1;
    FAILS(MPI_ERR_BAD_FILE, open_with(".", MPI_MODE_RDONLY, &file));
    FAILS(MPI_ERR_BAD_FILE, open_with(is_last ? "" : "x", MPI_MODE_RDONLY, &file));
    CHECK(file == MPI_FILE_NULL);
    if (size > 1)
        FAILS(MPI_ERR_NOT_SAME, open_with("x", is_last ? MPI_MODE_RDWR : MPI_MODE_RDONLY, &file));
    file = scratch_file("errors", MPI_INFO_NULL);
    FAILS(MPI_ERR_COUNT, MPI_File_write_all(file, &value, is_last ? -1 : 1, MPI_INT, IGNORE));
    FAILS(MPI_ERR_BUFFER, MPI_File_write_ordered(file, is_last ? NULL : &value, 1, MPI_INT, IGNORE));
    FAILS(MPI_ERR_ARG, MPI_File_set_view(file, -is_last, MPI_INT, MPI_INT, "native", MPI_INFO_NULL));
    if (size > 1)
        FAILS(MPI_ERR_NOT_SAME, MPI_File_set_size(file, rank));
    FAILS(MPI_ERR_BUFFER, MPI_File_write(file, (void *)0xfffffff0, 64, MPI_INT, IGNORE));
    FAILS(MPI_ERR_IO, MPI_File_write_at(file, 1LL << 50, &value, 1, MPI_INT, IGNORE));
    FAILS(MPI_ERR_ARG, MPI_File_read_at(file, 0x7fffffffffffffff, &value, 1, MPI_INT, IGNORE));
    FAILS(MPI_ERR_IO, MPI_File_read_all_end(file, &value, IGNORE));
    sync_all(file);
    CHECK(size_of(file) == 0);
    close_file(&file);
}

static MPI_File handled_file;
static void record_error(MPI_File *file, int *code, ...) {
    (void)code;
    handled_file = *file;
}

static void error_handlers(void) {
    MPI_Errhandler handler;
    MPI_Request request;
    MPI_File_create_errhandler(record_error, &handler);
    MPI_File_set_errhandler(MPI_FILE_NULL, handler);
    MPI_File file = scratch_file("handlers", MPI_INFO_NULL);
    MPI_File_set_errhandler(MPI_FILE_NULL, MPI_ERRORS_RETURN);
    MPI_File_seek(file, -1, MPI_SEEK_SET);
    CHECK(handled_file == file);
    if (IS_FAASM) {
        handled_file = MPI_FILE_NULL;
        OK(MPI_File_iwrite_at(file, 1LL << 50, &rank, 1, MPI_INT, &request));
        FAILS(MPI_ERR_IO, MPI_Wait(&request, IGNORE));
        CHECK(handled_file == file);
    }
    close_file(&file);
}

static void sizes(void) {
    MPI_File file = scratch_file("sizes", MPI_INFO_NULL);
    MPI_Status status;
    int values[4] = {1, 2, 3, 4};
    OK(MPI_File_write_at(file, 16 * rank, values, 4, MPI_INT, IGNORE));
    sync_all(file);
    OK(MPI_File_set_size(file, 10));
    OK(MPI_File_preallocate(file, 4));
    sync_all(file);
    CHECK(size_of(file) == 10);
    OK(MPI_File_read_at(file, 2, values, 4, MPI_INT, &status));
    CHECK(count_of(&status, MPI_INT) == 2);
    OK(MPI_File_read_at(file, 99, values, 4, MPI_INT, &status));
    CHECK(count_of(&status, MPI_INT) == 0);
    sync_all(file);
    OK(MPI_File_preallocate(file, 100));
    CHECK(size_of(file) == 100);
    sync_all(file);

    const MPI_Offset far = 5LL << 30;
    OK(MPI_File_write_at_all(file, far + 4 * rank, &rank, 1, MPI_INT, IGNORE));
    sync_all(file);
    CHECK(size_of(file) == far + 4 * size);
    OK(MPI_File_read_at(file, far + 4 * (size - 1), values, 1, MPI_INT, IGNORE));
    OK(MPI_File_read_at(file, 1LL << 30, values + 1, 1, MPI_INT, IGNORE));
    CHECK(values[0] == size - 1 && values[1] == 0);
    close_file(&file);
}

static int has_hint(MPI_File file, const char *key, const char *expected) {
    MPI_Info info;
    char value[MPI_MAX_INFO_VAL];
    int length = sizeof value, is_set;
    OK(MPI_File_get_info(file, &info));
    MPI_Info_get_string(info, key, &length, value, &is_set);
    MPI_Info_free(&info);
    return is_set && strcmp(value, expected) == 0;
}

static void hints(void) {
    MPI_Info info;
    MPI_Info_create(&info);
    MPI_Info_set(info, "cb_buffer_size", "65536");
    MPI_Info_set(info, "romio_cb_read", "perhaps");
    MPI_File file = scratch_file("hints", info);
    CHECK(has_hint(file, "cb_buffer_size", "65536") && has_hint(file, "romio_cb_read", "automatic"));
    MPI_Info_delete(info, "cb_buffer_size");
    MPI_Info_set(info, "romio_cb_write", "disable");
    OK(MPI_File_set_info(file, info));
    CHECK(has_hint(file, "cb_buffer_size", "65536") && has_hint(file, "romio_cb_write", "disable"));
    close_file(&file);
}

static void posix_access(void) {
    MPI_File file;
    char text[4] = "";
    if (rank == 0) {
        CHECK(mkdir("directory", 0777) == 0);
        FILE *stream = fopen("directory/mixed", "w");
        CHECK(stream && fputs("abc", stream) >= 0 && fclose(stream) == 0);
    }
    MPI_Barrier(WORLD);
    CHECK(chdir("directory") == 0);
    OK(open_with("mixed", MPI_MODE_RDWR, &file));
    CHECK(chdir("..") == 0);
    OK(MPI_File_read_all(file, text, 3, MPI_CHAR, IGNORE));
    CHECK(strcmp(text, "abc") == 0);
    sync_all(file);
    if (rank == size - 1)
        OK(MPI_File_write_at(file, 1, "X", 1, MPI_CHAR, IGNORE));
    close_file(&file);
    const int fd = open("directory/mixed", O_RDONLY);
    CHECK(read(fd, text, 3) == 3 && strcmp(text, "aXc") == 0 && close(fd) == 0);
    delete_file("directory/mixed");
    CHECK(rank != 0 || rmdir("directory") == 0);
}

int main(void) {
    start();
    access_modes();
    if (IS_FAASM)
        collective_errors();
    error_handlers();
    sizes();
    hints();
    posix_access();
    MPI_Finalize();
    return 0;
}
