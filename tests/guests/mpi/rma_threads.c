/* Threads that use one window at once, and that lock windows of their own. */
#include <pthread.h>

#include "rma.h"

enum { THREADS = 3, ROUNDS = 40 };
static struct window common, own[THREADS];

static void *work(void *argument)
{
    const MPI_Win win = ((struct window *)argument)->win;
    const int one = 1;
    for (int round = 0, previous = -1, value; round < ROUNDS; round++, previous = value) {
        MPI_Fetch_and_op(&one, &value, MPI_INT, 0, 0, MPI_SUM, common.win);
        round % 2 ? MPI_Win_flush(0, common.win) : MPI_Win_flush_all(common.win);
        CHECK(value > previous);
        int count;
        MPI_Win_lock(MPI_LOCK_EXCLUSIVE, 0, 0, win);
        MPI_Get(&count, 1, MPI_INT, 0, 0, 1, MPI_INT, win);
        MPI_Win_flush(0, win);
        count++;
        MPI_Put(&count, 1, MPI_INT, 0, 0, 1, MPI_INT, win);
        MPI_Win_unlock(0, win);
    }
    return NULL;
}

int main(int argc, char **argv)
{
    int provided;
    MPI_Init_thread(&argc, &argv, MPI_THREAD_MULTIPLE, &provided);
    CHECK(provided == MPI_THREAD_MULTIPLE);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    MPI_Comm_size(MPI_COMM_WORLD, &size);
    common = open_window(ALLOCATED, sizeof(int));
    for (int i = 0; i < THREADS; i++)
        own[i] = open_window(CREATED, sizeof(int));
    pthread_t threads[THREADS];
    MPI_Win_lock_all(0, common.win);
    for (int i = 0; i < THREADS; i++)
        CHECK(pthread_create(&threads[i], NULL, work, &own[i]) == 0);
    for (int i = 0; i < THREADS; i++)
        pthread_join(threads[i], NULL);
    MPI_Win_unlock_all(common.win);
    MPI_Barrier(MPI_COMM_WORLD);
    CHECK(rank > 0 || *(int *)common.base == THREADS * ROUNDS * size);
    for (int i = 0; i < THREADS; i++) {
        CHECK(rank > 0 || *(int *)own[i].base == ROUNDS * size);
        close_window(&own[i]);
    }
    close_window(&common);
    MPI_Finalize();
}
