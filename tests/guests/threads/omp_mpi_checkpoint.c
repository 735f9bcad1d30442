// Calls MPI while other threads are idle, at a barrier, waiting for a lock, yielding, and blocked in MPI themselves.
// Prints a hash of the results and of each thread's private data.
#include <omp.h>
#include <pthread.h>
#include <sched.h>
#include <stdatomic.h>

#include "../mpi/check.h"

static unsigned own;
#pragma omp threadprivate(own)

static unsigned sum(unsigned value)
{
    MPI_Allreduce(MPI_IN_PLACE, &value, 1, MPI_UNSIGNED, MPI_SUM, MPI_COMM_WORLD);
    return value;
}

static void *receive(void *into)
{
    MPI_Recv(into, 1, MPI_UNSIGNED, 0, 0, MPI_COMM_SELF, MPI_STATUS_IGNORE);
    return into;
}

int main(int argc, char **argv)
{
    int provided;
    unsigned hash = 1, received = 0;
    pthread_t receiver;
    MPI_Init_thread(&argc, &argv, MPI_THREAD_MULTIPLE, &provided);
    CHECK(pthread_create(&receiver, NULL, receive, &received) == 0);
    for (int round = 0; round < 40; round++) {
        unsigned total = 0;
        atomic_int is_done = 0;
#pragma omp parallel num_threads(3) reduction(+ : total)
        {
            own = own * 31 + hash + omp_get_thread_num();
#pragma omp critical
            total += sum(round);
#pragma omp barrier
            if (omp_get_thread_num() == round % 3) {
                total += sum(own);
                is_done = 1;
            }
            while (!is_done)
                sched_yield();
            total += own;
        }
        hash = sum(total);
        printf("%u\n", hash);
    }
    MPI_Send(&hash, 1, MPI_UNSIGNED, 0, 0, MPI_COMM_SELF);
    CHECK(pthread_join(receiver, NULL) == 0 && received == hash);
    MPI_Finalize();
}
