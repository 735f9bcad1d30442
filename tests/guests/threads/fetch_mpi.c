// In each rank, one thread streams a request to the echo server at argv[1] while another reads the
// response. Then one thread closes a request that the other is waiting for.
#include <faasm.h>
#include <faasm/fetch.h>

#include <assert.h>
#include <mpi.h>
#include <pthread.h>
#include <unistd.h>

enum { SIZE = 1 << 20 };

static int handle;

static void *send_body(void *unused)
{
    static char body[SIZE];
    assert(faasm_fetch_write(handle, body, SIZE) == SIZE);
    assert(faasm_fetch_finish(handle) == 0);
    return NULL;
}

static void *close_later(void *unused)
{
    usleep(20 * 1000);
    assert(faasm_fetch_close(handle) == 0);
    return NULL;
}

int main(int argc, char **argv)
{
    MPI_Init(&argc, &argv);
    const struct faasm_fetch_request request = {
        .method = "POST", .url = argv[1], .flags = FAASM_FETCH_STREAM,
    };
    char buffer[4096];
    pthread_t thread;
    int count, received = 0;

    handle = faasm_fetch_start(&request);
    assert(pthread_create(&thread, NULL, send_body, NULL) == 0);
    while ((count = faasm_fetch_read(handle, buffer, sizeof buffer)) > 0)
        received += count;
    assert(count == 0 && received == SIZE);
    assert(pthread_join(thread, NULL) == 0 && faasm_fetch_close(handle) == 0);

    handle = faasm_fetch_start(&request);
    assert(pthread_create(&thread, NULL, close_later, NULL) == 0);
    count = faasm_fetch_read(handle, buffer, sizeof buffer);
    // On a loaded machine, the request may be closed before the read begins.
    assert(count == FAASM_ECANCELLED || count == FAASM_EINVAL);
    assert(pthread_join(thread, NULL) == 0);
    return MPI_Finalize();
}
