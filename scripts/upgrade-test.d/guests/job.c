// Verifies collectives, one-sided operations and MPI-IO. With an argument, it first waits until that value exists.
#include <assert.h>
#include <faasm.h>
#include <mpi.h>
#include <unistd.h>

// Large enough for the rendezvous protocol.
enum { COUNT = 1 << 19 };
// A series of collective writes defers its flushes if all nodes support that.
enum { WRITES = 4 };

static int rank, size, numbers[COUNT];

static void await_value(const char *key)
{
    for (int exists = 0; !exists; usleep(50000)) {
        exists = state_size(key) > 0;
        MPI_Allreduce(MPI_IN_PLACE, &exists, 1, MPI_INT, MPI_LOR, MPI_COMM_WORLD);
    }
}

static void check_window(void)
{
    int count = 0, one = 1;
    MPI_Win window;
    MPI_Win_create(&count, sizeof count, sizeof count, MPI_INFO_NULL, MPI_COMM_WORLD, &window);
    MPI_Win_lock_all(0, window);
    for (int target = 0; target < size; target++)
        MPI_Accumulate(&one, 1, MPI_INT, target, 0, 1, MPI_INT, MPI_SUM, window);
    MPI_Win_unlock_all(window);
    MPI_Win_free(&window);
    assert(count == size);
}

static void check_file(void)
{
    MPI_File file;
    MPI_File_set_errhandler(MPI_FILE_NULL, MPI_ERRORS_ARE_FATAL);
    const int mode = MPI_MODE_CREATE | MPI_MODE_RDWR | MPI_MODE_DELETE_ON_CLOSE;
    MPI_File_open(MPI_COMM_WORLD, "numbers", mode, MPI_INFO_NULL, &file);
    for (int i = rank; i < WRITES * size; i += size)
        MPI_File_write_at_all(file, i * sizeof i, &i, 1, MPI_INT, MPI_STATUS_IGNORE);
    MPI_Barrier(MPI_COMM_WORLD);
    MPI_File_read_at(file, 0, numbers, WRITES * size, MPI_INT, MPI_STATUS_IGNORE);
    for (int i = 0; i < WRITES * size; i++)
        assert(numbers[i] == i);
    MPI_File_close(&file);
}

int main(int argc, char **argv)
{
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    MPI_Comm_size(MPI_COMM_WORLD, &size);
    for (int i = 0; i < COUNT; i++)
        numbers[i] = i + rank;
    if (argc > 1)
        await_value(argv[1]);
    MPI_Allreduce(MPI_IN_PLACE, numbers, COUNT, MPI_INT, MPI_SUM, MPI_COMM_WORLD);
    for (int i = 0; i < COUNT; i++)
        assert(numbers[i] == i * size + size * (size - 1) / 2);
    check_window();
    check_file();
    MPI_Finalize();
    return rank == 0 && write_call_output("ok", 2) < 0;
}
