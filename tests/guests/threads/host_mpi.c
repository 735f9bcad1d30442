// MPI_THREAD_MULTIPLE: threads that wait in MPI keep no other thread of their rank from it.
#include <mpi.h>
#include <pthread.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#define CHECK(what) ((what) ? (void)0 : (fprintf(stderr, "line %d: %s\n", __LINE__, #what), exit(1)))

enum { THREADS = 4, ROUNDS = 30, LONG = 50000 };

static int rank, size;
static MPI_Comm comms[THREADS];
static MPI_Op sum;

static void adds(void *in, void *inout, int *count, MPI_Datatype *type) {
    for (int i = 0; i < *count; i++) ((int *)inout)[i] += ((int *)in)[i];
}

// Waits, each in its way, for what the main thread sends only once all the others are done.
static void *listens(void *way) {
    int value = 0, done = 0, tag = 100 + (intptr_t)way;
    MPI_Request request;
    MPI_Message message;
    switch ((intptr_t)way) {
    case 0:
        MPI_Recv(&value, 1, MPI_INT, rank, tag, MPI_COMM_WORLD, MPI_STATUS_IGNORE);
        break;
    case 1:
        MPI_Irecv(&value, 1, MPI_INT, MPI_ANY_SOURCE, tag, MPI_COMM_WORLD, &request);
        MPI_Wait(&request, MPI_STATUS_IGNORE);
        break;
    case 2:
        MPI_Mprobe(rank, tag, MPI_COMM_WORLD, &message, MPI_STATUS_IGNORE);
        MPI_Mrecv(&value, 1, MPI_INT, &message, MPI_STATUS_IGNORE);
        break;
    default:
        MPI_Irecv(&value, 1, MPI_INT, rank, tag, MPI_COMM_WORLD, &request);
        while (!done) MPI_Test(&request, &done, MPI_STATUS_IGNORE);
    }
    CHECK(value == tag);
    return NULL;
}

static void *works(void *number) {
    int me = (intptr_t)number, is_main, next = (rank + 1) % size, before = (rank + size - 1) % size;
    MPI_Is_thread_main(&is_main);
    CHECK(!is_main);
    // The ranks reach their collectives in other orders.
    usleep((me + rank) % THREADS * 2000);
    MPI_Comm own;
    MPI_Comm_dup(comms[me], &own);
    int *out = malloc(LONG * sizeof *out), *in = malloc(LONG * sizeof *in);
    for (int round = 0; round < ROUNDS; round++) {
        int count = round % 10 ? 1 : LONG, total;
        out[count - 1] = rank * 1000 + me * 100 + round;
        MPI_Sendrecv(out, count, MPI_INT, next, me, in, count, MPI_INT, before, me, MPI_COMM_WORLD,
                     MPI_STATUS_IGNORE);
        CHECK(in[count - 1] == before * 1000 + me * 100 + round);
        MPI_Allreduce(&(int){me + round}, &total, 1, MPI_INT, round % 2 ? sum : MPI_SUM, own);
        CHECK(total == size * (me + round));
        void *block;
        MPI_Alloc_mem(100000, MPI_INFO_NULL, &block);
        free(malloc(200000));
        MPI_Free_mem(block);
    }
    MPI_Barrier(own);
    MPI_Comm_free(&own);
    return NULL;
}

int main(int argc, char **argv) {
    int provided, asked, is_main;
    MPI_Init_thread(&argc, &argv, MPI_THREAD_MULTIPLE, &provided);
    MPI_Query_thread(&asked);
    MPI_Is_thread_main(&is_main);
    CHECK(provided == MPI_THREAD_MULTIPLE && asked == provided && is_main);
    CHECK(!getenv("OMP_NUM_THREADS"));
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    MPI_Comm_size(MPI_COMM_WORLD, &size);
    MPI_Op_create(adds, 1, &sum);
    pthread_t listeners[THREADS], workers[THREADS];
    for (intptr_t i = 0; i < THREADS; i++) {
        CHECK(!pthread_create(&listeners[i], NULL, listens, (void *)i));
        MPI_Comm_dup(MPI_COMM_WORLD, &comms[i]);
    }
    for (intptr_t i = 0; i < THREADS; i++) CHECK(!pthread_create(&workers[i], NULL, works, (void *)i));
    for (int i = 0; i < THREADS; i++) pthread_join(workers[i], NULL);
    for (int i = 0; i < THREADS; i++) {
        MPI_Ssend(&(int){100 + i}, 1, MPI_INT, rank, 100 + i, MPI_COMM_WORLD);
        pthread_join(listeners[i], NULL);
    }
    MPI_Finalize();
}
