// The file accesses that scripts/bench mpi measures, with faasm and with another MPI.
//
// usage: mpi_io write_all|read_all|write|read BLOCK_BYTES [MEBIBYTES]
//        mpi_io open|series
//
// The ranks access blocks in turn, 48 MiB in all by default, in a file in the working directory. The time
// includes MPI_File_set_view and, for a write, MPI_File_sync. Rank 0 prints the median of three runs in
// seconds. For `open`, it prints the microseconds to open and close an existing file. For `series`, it prints
// the microseconds for each of many small collective writes, by default and with implicit_sync=false.
#include <mpi.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { RUNS = 3, OPENS = 100, SERIES_WRITES = 2000, SERIES_BYTES = 64 };
static const char FILE_NAME[] = "mpi_io.dat";

static int rank, size;

static MPI_File open_file(int mode)
{
    MPI_File file;
    MPI_File_open(MPI_COMM_WORLD, FILE_NAME, MPI_MODE_CREATE | MPI_MODE_RDWR | mode, MPI_INFO_NULL, &file);
    return file;
}

static double time_open(void)
{
    MPI_File existing = open_file(MPI_MODE_DELETE_ON_CLOSE);
    const double start = MPI_Wtime();
    for (int i = 0; i < OPENS; i++) {
        MPI_File file = open_file(0);
        MPI_File_close(&file);
    }
    const double elapsed = MPI_Wtime() - start;
    MPI_File_close(&existing);
    return elapsed * 1e6 / OPENS;
}

static double time_access(const char *operation, int block, int blocks)
{
    const int bytes = block * blocks, is_read = strncmp(operation, "read", 4) == 0;
    char *written = malloc((size_t)bytes), *read = calloc((size_t)bytes, 1);
    if (!written || !read)
        MPI_Abort(MPI_COMM_WORLD, 2);
    unsigned state = (unsigned)rank + 1;
    for (int i = 0; i < bytes; i++)
        written[i] = (char)((state = state * 1664525 + 1013904223) >> 24);
    MPI_Datatype filetype;
    MPI_Type_vector(blocks, block, block * size, MPI_BYTE, &filetype);
    MPI_Type_commit(&filetype);
    MPI_File file = open_file(MPI_MODE_DELETE_ON_CLOSE);
    if (is_read) {
        // Each rank stores one contiguous part, so most of what it reads comes from the others.
        MPI_File_write_at(file, (MPI_Offset)rank * bytes, written, bytes, MPI_BYTE, MPI_STATUS_IGNORE);
        MPI_File_sync(file);
    }
    MPI_Barrier(MPI_COMM_WORLD);
    const double start = MPI_Wtime();
    MPI_File_set_view(file, (MPI_Offset)rank * block, MPI_BYTE, filetype, "native", MPI_INFO_NULL);
    if (strcmp(operation, "write_all") == 0)
        MPI_File_write_all(file, written, bytes, MPI_BYTE, MPI_STATUS_IGNORE);
    else if (strcmp(operation, "write") == 0)
        MPI_File_write(file, written, bytes, MPI_BYTE, MPI_STATUS_IGNORE);
    else if (strcmp(operation, "read_all") == 0)
        MPI_File_read_all(file, read, bytes, MPI_BYTE, MPI_STATUS_IGNORE);
    else if (strcmp(operation, "read") == 0)
        MPI_File_read(file, read, bytes, MPI_BYTE, MPI_STATUS_IGNORE);
    else
        MPI_Abort(MPI_COMM_WORLD, 2);
    if (!is_read)
        MPI_File_sync(file);
    MPI_Barrier(MPI_COMM_WORLD);
    const double elapsed = MPI_Wtime() - start;
    if (!is_read) {
        MPI_File_read_at_all(file, 0, read, bytes, MPI_BYTE, MPI_STATUS_IGNORE);
        if (memcmp(read, written, (size_t)bytes) != 0)
            MPI_Abort(MPI_COMM_WORLD, 3);
    }
    MPI_File_close(&file);
    MPI_Type_free(&filetype);
    free(written);
    free(read);
    return elapsed;
}

static int compare_times(const void *a, const void *b)
{
    return (*(const double *)a > *(const double *)b) - (*(const double *)a < *(const double *)b);
}

static double time_series(const char *implicit_sync)
{
    static const char block[SERIES_BYTES] = { 1 };
    MPI_File file = open_file(MPI_MODE_DELETE_ON_CLOSE);
    MPI_Info info;
    MPI_Info_create(&info);
    MPI_Info_set(info, "implicit_sync", implicit_sync);
    MPI_File_set_info(file, info);
    MPI_Info_free(&info);
    const double start = MPI_Wtime();
    for (MPI_Offset i = 0; i < SERIES_WRITES; i++)
        MPI_File_write_at_all(file, (i * size + rank) * SERIES_BYTES, block, SERIES_BYTES, MPI_BYTE, MPI_STATUS_IGNORE);
    MPI_File_sync(file);
    const double elapsed = MPI_Wtime() - start;
    MPI_File_close(&file);
    return elapsed * 1e6 / SERIES_WRITES;
}

static void compare_series(void)
{
    double with_sync[RUNS], without_sync[RUNS];
    for (int run = 0; run < RUNS; run++) {
        with_sync[run] = time_series("true");
        without_sync[run] = time_series("false");
    }
    qsort(with_sync, RUNS, sizeof(double), compare_times);
    qsort(without_sync, RUNS, sizeof(double), compare_times);
    if (rank == 0)
        printf("%.3f %.3f\n", with_sync[RUNS / 2], without_sync[RUNS / 2]);
}

int main(int argc, char **argv)
{
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    MPI_Comm_size(MPI_COMM_WORLD, &size);
    MPI_File_set_errhandler(MPI_FILE_NULL, MPI_ERRORS_ARE_FATAL);
    if (argc == 2 && strcmp(argv[1], "series") == 0) {
        compare_series();
        return MPI_Finalize();
    }
    const int is_open = argc == 2 && strcmp(argv[1], "open") == 0, block = argc > 2 ? atoi(argv[2]) : 0;
    const long long total = (argc > 3 ? atoll(argv[3]) : 48) << 20;
    if (!is_open && (block <= 0 || total / size < block)) {
        fprintf(stderr, "usage: mpi_io write_all|read_all|write|read BLOCK_BYTES [MEBIBYTES], or mpi_io open|series\n");
        MPI_Abort(MPI_COMM_WORLD, 2);
    }
    double times[RUNS];
    for (int run = 0; run < RUNS; run++)
        times[run] = is_open ? time_open() : time_access(argv[1], block, (int)(total / size / block));
    qsort(times, RUNS, sizeof *times, compare_times);
    if (rank == 0)
        printf("%.3f\n", times[RUNS / 2]);
    MPI_Finalize();
    return 0;
}
