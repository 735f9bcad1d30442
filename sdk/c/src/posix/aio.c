// POSIX asynchronous I/O. Requests on files complete when they are submitted. Those on pipes and sockets could wait
// indefinitely, so in a program with threads they are queued, and one thread per descriptor serves them in order.
#define _GNU_SOURCE
#include <aio.h>
#include <limits.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdbool.h>
#include <stdlib.h>
#include <unistd.h>

#include "../locked.h"
#include "errors.h"
#include "signals.h"

// A worker only reads, writes and notifies.
#define WORKER_STACK_SIZE (64 << 10)
#define NANOSECONDS 1000000000

// The operation of aio_fsync follows LIO_READ, LIO_WRITE and LIO_NOP.
enum { SYNCHRONIZE = LIO_NOP + 1 };

// The requests of one lio_listio that has a notification.
struct __aio_group {
    _Atomic int pending;
    struct sigevent event;
};

// A thread in aio_suspend.
struct Waiter {
    struct Waiter *next;
    sem_t wakeup;
};

// The first request of each descriptor is running.
static struct aiocb *queued;
static struct Waiter *waiters;
LOCK(requests);

// Returns the link to the first request on `fd` at or after `link`, or the end of the list.
static struct aiocb **find_request(struct aiocb **link, int fd)
{
    while (*link != NULL && (*link)->aio_fildes != fd)
        link = &(*link)->__next;
    return link;
}

static void leave_group(struct __aio_group *group)
{
    if (group == NULL || --group->pending > 0)
        return;
    faasm_notify(&group->event, SI_ASYNCIO);
    free(group);
}

// The request must not be queued. The program may free it as soon as its status is stored.
static void complete(struct aiocb *request, ssize_t result, int error)
{
    const struct sigevent event = request->aio_sigevent;
    struct __aio_group *const group = request->__group;
    {
        LOCKED(requests);
        request->__result = result;
        __atomic_store_n(&request->__error, error, __ATOMIC_SEQ_CST);
        for (struct Waiter *waiter = waiters; waiter != NULL; waiter = waiter->next)
            sem_post(&waiter->wakeup);
    }
    // A zeroed control block asks for signal 0, which is not sent.
    if (event.sigev_notify != SIGEV_SIGNAL || event.sigev_signo != 0)
        faasm_notify(&event, SI_ASYNCIO);
    leave_group(group);
}

static bool is_stream(int fd) { return (lseek)(fd, 0, SEEK_CUR) < 0 && errno != EBADF; }

static ssize_t perform(const struct aiocb *request)
{
    const int fd = request->aio_fildes;
    void *const buffer = (void *)request->aio_buf;
    const size_t size = request->aio_nbytes;
    if (request->__operation == SYNCHRONIZE)
        return fsync(fd);
    if (request->__operation != LIO_READ && request->__operation != LIO_WRITE)
        return fail_with(EINVAL);
    if (is_stream(fd))
        return request->__operation == LIO_READ ? read(fd, buffer, size) : write(fd, buffer, size);
    if (request->aio_offset < 0)
        return fail_with(EINVAL);
    if (request->__operation == LIO_READ)
        return pread(fd, buffer, size, request->aio_offset);
    return fcntl(fd, F_GETFL) & O_APPEND ? write(fd, buffer, size) : pwrite(fd, buffer, size, request->aio_offset);
}

#ifdef __wasm_atomics__
static void *serve(void *first)
{
    for (struct aiocb *request = first, *next; request != NULL; request = next) {
        const ssize_t result = perform(request);
        const int error = result < 0 ? errno : 0;
        {
            LOCKED(requests);
            struct aiocb **const link = find_request(&queued, request->aio_fildes);
            *link = request->__next;
            next = *find_request(link, request->aio_fildes);
        }
        complete(request, result, error);
    }
    return NULL;
}

// Workers block all signals, so that they never run the program's handlers.
static int start_worker(struct aiocb *request)
{
    pthread_attr_t attributes;
    pthread_t thread;
    sigset_t all, saved;
    pthread_attr_init(&attributes);
    pthread_attr_setdetachstate(&attributes, PTHREAD_CREATE_DETACHED);
    pthread_attr_setstacksize(&attributes, WORKER_STACK_SIZE);
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &saved);
    const int error = pthread_create(&thread, &attributes, serve, request);
    pthread_sigmask(SIG_SETMASK, &saved, NULL);
    return error;
}

static int enqueue(struct aiocb *request)
{
    LOCKED(requests);
    if (*find_request(&queued, request->aio_fildes) == NULL && start_worker(request) != 0)
        return EAGAIN;
    request->__next = NULL;
    *find_request(&queued, -1) = request;
    return 0;
}
#endif

static int submit(struct aiocb *request, int operation, struct __aio_group *group)
{
    int error = operation != SYNCHRONIZE && (unsigned)request->aio_reqprio > AIO_PRIO_DELTA_MAX ? EINVAL : 0;
    request->__operation = operation;
    request->__group = group;
    request->__result = -1;
    request->__error = EINPROGRESS;
#ifdef __wasm_atomics__
    if (error == 0 && is_stream(request->aio_fildes) && (error = enqueue(request)) == 0)
        return 0;
#endif
    if (error != 0) {
        request->__error = error;
        leave_group(group);
        return fail_with(error);
    }
    const ssize_t result = perform(request);
    complete(request, result, result < 0 ? errno : 0);
    return 0;
}

int aio_read(struct aiocb *request) { return submit(request, LIO_READ, NULL); }

int aio_write(struct aiocb *request) { return submit(request, LIO_WRITE, NULL); }

int aio_fsync(int kind, struct aiocb *request)
{
    if (kind != O_SYNC && kind != O_DSYNC)
        return fail_with(EINVAL);
    return fcntl(request->aio_fildes, F_GETFL) < 0 ? -1 : submit(request, SYNCHRONIZE, NULL);
}

int aio_error(const struct aiocb *request) { return __atomic_load_n(&request->__error, __ATOMIC_SEQ_CST); }

ssize_t aio_return(struct aiocb *request) { return request->__result; }

// Dequeues a request that is not running: `only`, or any on `fd` if that is NULL.
static struct aiocb *take_waiting(int fd, const struct aiocb *only, bool *is_running)
{
    LOCKED(requests);
    struct aiocb *const running = *find_request(&queued, fd);
    *is_running = running != NULL && (only == NULL || only == running);
    if (running == NULL)
        return NULL;
    struct aiocb **link = find_request(&running->__next, fd);
    while (*link != NULL && only != NULL && *link != only)
        link = find_request(&(*link)->__next, fd);
    struct aiocb *const request = *link;
    if (request != NULL)
        *link = request->__next;
    return request;
}

int aio_cancel(int fd, struct aiocb *only)
{
    if (fcntl(fd, F_GETFL) < 0)
        return -1;
    if (only != NULL && only->aio_fildes != fd)
        return fail_with(EINVAL);
    int result = AIO_ALLDONE;
    bool is_running;
    for (struct aiocb *request; (request = take_waiting(fd, only, &is_running)) != NULL; result = AIO_CANCELED)
        complete(request, -1, ECANCELED);
    return is_running ? AIO_NOTCANCELED : result;
}

static bool must_wait(const struct aiocb *const list[], int count)
{
    bool has_request = false;
    for (int index = 0; index < count; index++) {
        if (list[index] != NULL && aio_error(list[index]) != EINPROGRESS)
            return false;
        has_request |= list[index] != NULL;
    }
    return has_request;
}

static void remove_waiter(void *waiter)
{
    LOCKED(requests);
    struct Waiter **link = &waiters;
    while (*link != waiter)
        link = &(*link)->next;
    *link = (*link)->next;
}

int aio_suspend(const struct aiocb *const list[], int count, const struct timespec *timeout)
{
    if (count < 0 || (timeout != NULL && (timeout->tv_nsec < 0 || timeout->tv_nsec >= NANOSECONDS)))
        return fail_with(EINVAL);
    struct timespec until;
    if (timeout != NULL) {
        clock_gettime(CLOCK_REALTIME, &until);
        until.tv_nsec += timeout->tv_nsec;
        until.tv_sec += (timeout->tv_sec < INT_MAX ? timeout->tv_sec : INT_MAX) + until.tv_nsec / NANOSECONDS;
        until.tv_nsec %= NANOSECONDS;
    }
    struct Waiter self;
    sem_init(&self.wakeup, 0, 0);
    {
        LOCKED(requests);
        self.next = waiters;
        waiters = &self;
    }
    int error = 0;
    pthread_cleanup_push(remove_waiter, &self);
    while (error == 0 && must_wait(list, count))
        if ((timeout != NULL ? sem_timedwait(&self.wakeup, &until) : sem_wait(&self.wakeup)) != 0)
            error = errno == ETIMEDOUT ? EAGAIN : errno;
    pthread_cleanup_pop(1);
    return status_of(must_wait(list, count) ? error : 0);
}

int lio_listio(int mode, struct aiocb *const list[], int count, struct sigevent *event)
{
    if ((mode != LIO_WAIT && mode != LIO_NOWAIT) || count < 0)
        return fail_with(EINVAL);
    struct __aio_group *group = NULL;
    if (mode == LIO_NOWAIT && event != NULL) {
        if ((group = malloc(sizeof *group)) == NULL)
            return fail_with(EAGAIN);
        // This function counts as one, so that the notification follows the last submission.
        group->pending = 1;
        group->event = *event;
    }
    int error = 0;
    for (int index = 0; index < count; index++) {
        if (list[index] == NULL || list[index]->aio_lio_opcode == LIO_NOP)
            continue;
        if (group != NULL)
            group->pending++;
        const int opcode = list[index]->aio_lio_opcode;
        if (submit(list[index], opcode == LIO_READ || opcode == LIO_WRITE ? opcode : -1, group) != 0)
            error = EIO;
    }
    leave_group(group);
    for (int index = 0; mode == LIO_WAIT && index < count; index++) {
        const struct aiocb *const request = list[index];
        if (request == NULL || request->aio_lio_opcode == LIO_NOP)
            continue;
        if (aio_suspend(&request, 1, NULL) != 0)
            return -1;
        if (aio_error(request) != 0)
            error = EIO;
    }
    return status_of(error);
}
