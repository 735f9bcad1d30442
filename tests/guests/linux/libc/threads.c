// cc: -pthread
// The thread functions, and the waits that only another thread can end.
#include "locks.h"

#define MESSAGES 200

static pthread_rwlock_t rwlock = PTHREAD_RWLOCK_WRITER_NONRECURSIVE_INITIALIZER_NP;

static void *write_lock(void *unused)
{
    pthread_rwlock_wrlock(&rwlock);
    pthread_rwlock_unlock(&rwlock);
    return unused;
}

static void readers_yield_to_writers(void)
{
    pthread_t writer;
    pthread_rwlock_rdlock(&rwlock);
    pthread_create(&writer, NULL, write_lock, NULL);
    while (pthread_rwlock_tryrdlock(&rwlock) == 0) {
        pthread_rwlock_unlock(&rwlock);
        usleep(1000);
    }
    SHOW_ERROR(pthread_rwlock_timedrdlock(&rwlock, &past));
    pthread_rwlock_unlock(&rwlock);
    SHOW_ERROR(pthread_rwlock_rdlock(&rwlock));
    pthread_rwlock_unlock(&rwlock);
    pthread_join(writer, NULL);
}

static void *produce(void *queue)
{
    for (int i = 1; i <= MESSAGES; i++)
        mq_send(*(mqd_t *)queue, (const char *)&i, sizeof i, 0);
    return NULL;
}

static void queues_block(void)
{
    snprintf(name, sizeof name, "/faasm-test-%d", (int)getpid());
    mqd_t queue = mq_open(name, O_RDWR | O_CREAT, 0600, &(struct mq_attr){.mq_maxmsg = 2, .mq_msgsize = sizeof(int)});
    mq_unlink(name);
    pthread_t producers[2];
    int sum = 0;
    for (int i = 0; i < 2; i++)
        pthread_create(&producers[i], NULL, produce, &queue);
    for (int i = 0, value; i < 2 * MESSAGES && mq_receive(queue, (char *)&value, sizeof value, NULL) > 0; i++)
        sum += value;
    for (int i = 0; i < 2; i++)
        pthread_join(producers[i], NULL);
    SHOW(sum);
    mq_close(queue);
}

static void asynchronous_pipes(void)
{
    int ends[2];
    char text[3][4] = {""};
    struct aiocb requests[3];
    SHOW_CALL(pipe(ends));
    for (int i = 0; i < 3; i++) {
        requests[i] = (struct aiocb){.aio_fildes = ends[0], .aio_buf = text[i], .aio_nbytes = 3};
        SHOW_CALL(aio_read(&requests[i]));
    }
    SHOW_CALL(aio_suspend((const struct aiocb *[]){&requests[0]}, 1, &(struct timespec){0, 1000000}));
    SHOW(aio_cancel(ends[0], &requests[1]) == AIO_CANCELED);
    SHOW(write(ends[1], "onetwo", 6));
    for (int i = 0; i < 3; i++) {
        await_request(&requests[i]);
        SHOW_TEXT(text[i]);
    }
}

int main(void)
{
    readers_yield_to_writers();
    queues_block();
    asynchronous_pipes();
    run_shared_checks();
}
