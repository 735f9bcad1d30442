// What one thread can observe of thread attributes, locks, clocks, semaphores, message queues and asynchronous I/O.
// Programs with and without threads have different waits, so both run these checks.
#define _GNU_SOURCE
#include <aio.h>
#include <fcntl.h>
#include <limits.h>
#include <mqueue.h>
#include <pthread.h>
#include <semaphore.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/times.h>
#include <time.h>
#include <unistd.h>

#include "report.h"

static const struct timespec past = {1, 0}, invalid = {1, -1};
static char name[64];

static void thread_attributes(void)
{
    pthread_attr_t attributes;
    struct sched_param parameters = {.sched_priority = 5};
    size_t size;
    int value;
    pthread_attr_init(&attributes);
    SHOW((pthread_attr_getguardsize(&attributes, &size), size == (size_t)getpagesize()));
    SHOW_ERROR(pthread_attr_setstacksize(&attributes, PTHREAD_STACK_MIN - 1));
    SHOW_ERROR(pthread_attr_setstacksize(&attributes, 1 << 20));
    SHOW((pthread_attr_getstacksize(&attributes, &size), size));
    SHOW_ERROR(pthread_attr_setdetachstate(&attributes, 7));
    SHOW_ERROR(pthread_attr_setdetachstate(&attributes, PTHREAD_CREATE_DETACHED));
    SHOW((pthread_attr_getdetachstate(&attributes, &value), value));
    SHOW_ERROR(pthread_attr_setscope(&attributes, PTHREAD_SCOPE_PROCESS));
    SHOW_ERROR(pthread_attr_setschedparam(&attributes, &parameters));
    SHOW_ERROR(pthread_attr_setschedpolicy(&attributes, 999));
    SHOW_ERROR(pthread_attr_setschedpolicy(&attributes, SCHED_RR));
    SHOW_ERROR(pthread_attr_setschedparam(&attributes, &parameters));
    SHOW_ERROR(pthread_setconcurrency(-1));
    SHOW((pthread_setconcurrency(3), pthread_getconcurrency()));
    SHOW_ERROR(pthread_setcancelstate(9, &value));
    SHOW_ERROR(pthread_join(pthread_self(), NULL));
}

static void mutexes(void)
{
    pthread_mutexattr_t attributes;
    pthread_mutex_t mutex;
    int value;
    pthread_mutexattr_init(&attributes);
    SHOW_ERROR(pthread_mutexattr_settype(&attributes, -1));
    for (int kind = 0; kind < 6; kind++) {
        pthread_mutexattr_settype(&attributes, kind % 3);
        pthread_mutexattr_setrobust(&attributes, kind / 3);
        pthread_mutex_init(&mutex, &attributes);
        printf("type %d, robust %d\n", kind % 3, kind / 3);
        SHOW_ERROR(pthread_mutex_timedlock(&mutex, &past));
        SHOW_ERROR(pthread_mutex_timedlock(&mutex, &past));
        SHOW_ERROR(pthread_mutex_consistent(&mutex));
        SHOW_ERROR(pthread_mutex_unlock(&mutex));
        SHOW_ERROR(pthread_mutex_unlock(&mutex));
    }
    pthread_mutex_init(&mutex, NULL);
    SHOW_ERROR(pthread_mutex_clocklock(&mutex, CLOCK_PROCESS_CPUTIME_ID, &past));
    pthread_mutex_lock(&mutex);
    SHOW_ERROR(pthread_mutex_trylock(&mutex));
    SHOW_ERROR(pthread_mutex_timedlock(&mutex, &invalid));
    SHOW_ERROR(pthread_mutex_destroy(&mutex));
    SHOW_ERROR(pthread_mutex_getprioceiling(&mutex, &value));

    pthread_condattr_t condition_attributes;
    pthread_cond_t condition;
    clockid_t clock;
    pthread_condattr_init(&condition_attributes);
    SHOW_ERROR(pthread_condattr_setclock(&condition_attributes, CLOCK_THREAD_CPUTIME_ID));
    SHOW_ERROR(pthread_condattr_setclock(&condition_attributes, -100));
    SHOW_ERROR(pthread_condattr_setclock(&condition_attributes, CLOCK_MONOTONIC));
    SHOW((pthread_condattr_getclock(&condition_attributes, &clock), clock));
    pthread_cond_init(&condition, &condition_attributes);
    SHOW_ERROR(pthread_cond_timedwait(&condition, &mutex, &past));
    SHOW_ERROR(pthread_cond_timedwait(&condition, &mutex, &invalid));
    pthread_mutex_unlock(&mutex);

    pthread_mutexattr_init(&attributes);
    SHOW((pthread_mutexattr_getprioceiling(&attributes, &value), value));
    SHOW_ERROR(pthread_mutexattr_setprioceiling(&attributes, 0));
    SHOW_ERROR(pthread_mutexattr_setprioceiling(&attributes, 30));
    SHOW_ERROR(pthread_mutexattr_setprotocol(&attributes, PTHREAD_PRIO_PROTECT));
    pthread_mutex_init(&mutex, &attributes);
    SHOW((pthread_mutex_setprioceiling(&mutex, 40, &value), value));
    SHOW((pthread_mutex_getprioceiling(&mutex, &value), value));
}

static void other_locks(void)
{
    pthread_rwlock_t rwlock = PTHREAD_RWLOCK_INITIALIZER;
    SHOW_ERROR(pthread_rwlock_timedrdlock(&rwlock, &invalid));
    SHOW_ERROR(pthread_rwlock_rdlock(&rwlock));
    SHOW_ERROR(pthread_rwlock_trywrlock(&rwlock));
    SHOW_ERROR(pthread_rwlock_timedwrlock(&rwlock, &past));
    SHOW_ERROR(pthread_rwlock_unlock(&rwlock));
    SHOW_ERROR(pthread_rwlock_wrlock(&rwlock));
    SHOW_ERROR(pthread_rwlock_rdlock(&rwlock));
    SHOW_ERROR(pthread_rwlock_tryrdlock(&rwlock));
    pthread_spinlock_t spin;
    pthread_spin_init(&spin, PTHREAD_PROCESS_PRIVATE);
    SHOW_ERROR((pthread_spin_lock(&spin), pthread_spin_trylock(&spin)));
    pthread_barrier_t barrier;
    SHOW_ERROR(pthread_barrier_init(&barrier, NULL, 0));
    SHOW_ERROR(pthread_barrier_init(&barrier, NULL, 2));
    SHOW_ERROR(pthread_barrier_destroy(&barrier));
}

static void clocks(void)
{
    struct timespec time;
    struct tms usage;
    clockid_t id;
    for (id = CLOCK_REALTIME; id <= CLOCK_BOOTTIME; id++)
        SHOW_CALL(clock_gettime(id, &time) | clock_getres(id, NULL));
    SHOW_CALL(clock_gettime(9999, &time));
    SHOW_CALL(clock_getres(999, &time));
    SHOW_CALL(clock_settime(CLOCK_MONOTONIC, &past));
    SHOW_ERROR(clock_nanosleep(9999, 0, &past, NULL));
    SHOW(clock_getcpuclockid(0, &id) == 0 && clock_gettime(id, &time) == 0);
    SHOW(CLOCKS_PER_SEC);
    SHOW(clock() / CLOCKS_PER_SEC - time.tv_sec <= 1);
    const clock_t start = times(&usage);
    usleep(30000);
    const clock_t ticks = times(&usage) - start;
    SHOW(ticks >= 2 && ticks < 60 * sysconf(_SC_CLK_TCK));
    SHOW(timespec_get(&time, TIME_UTC) == TIME_UTC && time.tv_sec > 1700000000);
}

static void semaphores(void)
{
    int value;
    SHOW_CALL((long)sem_open(name, 0) - 1 - (long)SEM_FAILED);
    SHOW_CALL((long)sem_open(name, O_CREAT, 0600, SEM_VALUE_MAX + 1u) - 1 - (long)SEM_FAILED);
    sem_t *const semaphore = sem_open(name, O_CREAT | O_EXCL, 0600, 1);
    SHOW_CALL((long)sem_open(name, O_CREAT | O_EXCL, 0600, 1) - 1 - (long)SEM_FAILED);
    SHOW(sem_open(name, O_CREAT, 0600, 5) == semaphore && sem_close(semaphore) == 0);
    SHOW_CALL(sem_unlink(name));
    SHOW_CALL(sem_unlink(name));
    SHOW_CALL(sem_timedwait(semaphore, &invalid));
    SHOW_CALL(sem_wait(semaphore));
    SHOW_CALL(sem_trywait(semaphore));
    SHOW_CALL(sem_clockwait(semaphore, CLOCK_MONOTONIC, &past));
    SHOW((sem_post(semaphore), sem_getvalue(semaphore, &value), value));
    SHOW_CALL(sem_close(semaphore));
}

// Waits for SIGUSR1, which must be blocked.
static void show_notification(int code)
{
    sigset_t signals;
    siginfo_t info = {0};
    sigemptyset(&signals);
    sigaddset(&signals, SIGUSR1);
    sigtimedwait(&signals, &info, &(struct timespec){20, 0});
    printf("notified: %d, value %d\n", info.si_code == code, info.si_value.sival_int);
}

static const struct sigevent event = {.sigev_notify = SIGEV_SIGNAL, .sigev_signo = SIGUSR1, .sigev_value = {42}};

static void message_queues(void)
{
    struct mq_attr attributes = {.mq_maxmsg = 3, .mq_msgsize = 8};
    char text[8];
    unsigned priority;
    SHOW_CALL(mq_open(name, O_RDWR));
    SHOW_CALL(mq_open(name, O_RDWR | O_CREAT, 0600, &(struct mq_attr){0}));
    const mqd_t queue = mq_open(name, O_RDWR | O_CREAT, 0600, &attributes), reader = mq_open(name, O_RDONLY | O_NONBLOCK);
    SHOW_CALL(mq_unlink(name));
    SHOW_CALL(mq_notify(queue, &event));
    SHOW_CALL(mq_notify(reader, &event));
    SHOW_CALL(mq_send(queue, "low", 4, 1) | mq_send(queue, "high", 5, 9) | mq_send(queue, "later", 6, 1));
    show_notification(SI_MESGQ);
    SHOW_CALL(mq_timedsend(queue, "full", 5, 0, &past));
    SHOW_CALL(mq_send(queue, "too large", 10, 0));
    SHOW_CALL(mq_send(queue, "", 0, MQ_PRIO_MAX));
    SHOW_CALL(mq_send(reader, "", 0, 0));
    SHOW_CALL(mq_receive(reader, text, 7, NULL));
    SHOW((mq_getattr(reader, &attributes), attributes.mq_curmsgs + (attributes.mq_flags == O_NONBLOCK) * 10));
    while (mq_receive(reader, text, sizeof text, &priority) > 0)
        printf("%s %u\n", text, priority);
    SHOW_ERROR(errno);
    SHOW_CALL(mq_timedreceive(queue, text, sizeof text, NULL, &invalid));
    SHOW_CALL(mq_close(queue) | mq_close(reader));
    SHOW_CALL(mq_close(queue));
}

static void await_request(struct aiocb *request)
{
    while (aio_error(request) == EINPROGRESS)
        aio_suspend((const struct aiocb *[]){NULL, request}, 2, NULL);
    printf("request: %s, %d\n", strerror(aio_error(request)), (int)aio_return(request));
}

static void asynchronous_files(void)
{
    char text[8] = "";
    const int fd = open("file", O_RDWR | O_CREAT, 0600);
    struct aiocb out = {.aio_fildes = fd, .aio_buf = "abcdef", .aio_nbytes = 6, .aio_offset = 2, .aio_sigevent = event};
    struct aiocb in = {.aio_fildes = fd, .aio_buf = text, .aio_nbytes = 7, .aio_offset = 4, .aio_lio_opcode = LIO_READ};
    SHOW_CALL(aio_write(&out));
    show_notification(SI_ASYNCIO);
    await_request(&out);
    SHOW_CALL(lio_listio(LIO_NOWAIT, (struct aiocb *[]){&in, NULL}, 2, (struct sigevent *)&event));
    show_notification(SI_ASYNCIO);
    await_request(&in);
    SHOW_TEXT(text);
    SHOW_CALL(aio_fsync(O_SYNC, &in));
    await_request(&in);
    SHOW_CALL(aio_fsync(-1, &in));
    SHOW(aio_cancel(fd, NULL) == AIO_ALLDONE);
    in.aio_fildes = 99;
    SHOW_CALL(lio_listio(LIO_WAIT, (struct aiocb *[]){&in}, 1, NULL));
    await_request(&in);
    in.aio_reqprio = -1;
    SHOW_CALL(aio_read(&in));
}

static void say(void *text) { puts(text); }

// Exits the calling thread.
static void run_shared_checks(void)
{
    sigset_t signals;
    sigemptyset(&signals);
    sigaddset(&signals, SIGUSR1);
    pthread_sigmask(SIG_BLOCK, &signals, NULL);
    snprintf(name, sizeof name, "/faasm-test-%d", (int)getpid());
    thread_attributes();
    mutexes();
    other_locks();
    clocks();
    semaphores();
    message_queues();
    asynchronous_files();
    pthread_key_t key;
    pthread_key_create(&key, say);
    pthread_setspecific(key, "key destructor");
    pthread_cleanup_push(say, "cleanup handler");
    pthread_exit(NULL);
    pthread_cleanup_pop(0);
}
