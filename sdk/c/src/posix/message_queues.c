// POSIX message queues. The names are private to the instance.
//
// Two semaphores count the messages and the free slots of a queue, so blocking, timeouts, signals and cancellation
// behave as for sem_wait. A queue descriptor is not a file descriptor, and cannot be polled.
#define _GNU_SOURCE
#include <limits.h>
#include <mqueue.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stdlib.h>

#include "../locked.h"
#include "errors.h"
#include "ipc_names.h"
#include "signals.h"

// Linux's defaults, and the limits that it applies to privileged processes.
#define DEFAULT_CAPACITY 10
#define DEFAULT_MESSAGE_SIZE 8192
#define MAX_CAPACITY 65536
#define MAX_MESSAGE_SIZE (16 << 20)
// Queue descriptors start above all file descriptors, so that using one as the other fails with EBADF.
#define FIRST_DESCRIPTOR 1024
#define MAX_DESCRIPTORS 1024

struct Message {
    struct Message *next;
    unsigned priority;
    size_t size;
    char data[];
};

struct Queue {
    struct Queue *next;
    // Its name, its descriptors and the calls in progress each hold a reference.
    size_t references;
    long capacity, message_size, count, receivers;
    mode_t mode;
    sem_t messages, free_slots;
    // In the order of delivery.
    struct Message *first;
    bool notifies;
    struct sigevent event;
    char name[];
};

struct Descriptor {
    struct Queue *queue;
    int flags;
};

// A send or receive in progress.
struct Transfer {
    struct Descriptor descriptor;
    bool is_receive;
    struct Message *message;
};

static struct Queue *named;
static struct Descriptor descriptors[MAX_DESCRIPTORS];
LOCK(queues);

static struct Queue **find_queue(const char *name)
{
    struct Queue **link = &named;
    while (*link != NULL && strcmp((*link)->name, name) != 0)
        link = &(*link)->next;
    return link;
}

static struct Descriptor *find_descriptor(mqd_t number)
{
    const unsigned index = (unsigned)number - FIRST_DESCRIPTOR;
    return index < MAX_DESCRIPTORS && descriptors[index].queue != NULL ? &descriptors[index] : NULL;
}

static void release(struct Queue *queue)
{
    if (--queue->references > 0)
        return;
    for (struct Message *message = queue->first, *next; message != NULL; message = next) {
        next = message->next;
        free(message);
    }
    free(queue);
}

static int parse_name(const char **name)
{
    if (**name != '/')
        return EINVAL;
    return (*name)[1] == '\0' ? ENOENT : strchr(*name + 1, '/') != NULL ? EACCES : parse_ipc_name(name, NAME_MAX);
}

static int create(struct Queue **link, const char *name, mode_t mode, const struct mq_attr *attributes)
{
    const long capacity = attributes != NULL ? attributes->mq_maxmsg : DEFAULT_CAPACITY;
    const long size = attributes != NULL ? attributes->mq_msgsize : DEFAULT_MESSAGE_SIZE;
    if (capacity <= 0 || capacity > MAX_CAPACITY || size <= 0 || size > MAX_MESSAGE_SIZE)
        return EINVAL;
    struct Queue *const queue = malloc(sizeof *queue + strlen(name) + 1);
    if (queue == NULL)
        return ENOMEM;
    *queue = (struct Queue){.references = 1, .capacity = capacity, .message_size = size, .mode = mode};
    strcpy(queue->name, name);
    sem_init(&queue->messages, 0, 0);
    sem_init(&queue->free_slots, 0, (unsigned)capacity);
    *link = queue;
    return 0;
}

static bool can_read(int flags) { return (flags & O_ACCMODE) != O_WRONLY; }

static bool can_write(int flags) { return (flags & O_WRONLY) != 0; }

mqd_t mq_open(const char *name, int flags, ...)
{
    LOCKED(queues);
    if (status_of(parse_name(&name)) != 0)
        return -1;
    int index = 0;
    while (index < MAX_DESCRIPTORS && descriptors[index].queue != NULL)
        index++;
    if (index == MAX_DESCRIPTORS)
        return fail_with(EMFILE);
    struct Queue **const link = find_queue(name);
    int error = ENOENT;
    if (*link != NULL) {
        const mode_t needed = (can_read(flags) ? 0400 : 0) | (can_write(flags) ? 0200 : 0);
        error = (flags & O_CREAT) && (flags & O_EXCL) ? EEXIST : ((*link)->mode & needed) != needed ? EACCES : 0;
    } else if (flags & O_CREAT) {
        va_list arguments;
        va_start(arguments, flags);
        const mode_t mode = va_arg(arguments, mode_t);
        error = create(link, name, mode, va_arg(arguments, const struct mq_attr *));
        va_end(arguments);
    }
    if (error != 0)
        return fail_with(error);
    (*link)->references++;
    descriptors[index] = (struct Descriptor){*link, flags};
    return FIRST_DESCRIPTOR + index;
}

int mq_close(mqd_t number)
{
    LOCKED(queues);
    struct Descriptor *const descriptor = find_descriptor(number);
    if (descriptor == NULL)
        return fail_with(EBADF);
    descriptor->queue->notifies = false;
    release(descriptor->queue);
    descriptor->queue = NULL;
    return 0;
}

int mq_unlink(const char *name)
{
    LOCKED(queues);
    if (status_of(parse_name(&name)) != 0)
        return -1;
    struct Queue **const link = find_queue(name), *const queue = *link;
    if (queue == NULL)
        return fail_with(ENOENT);
    *link = queue->next;
    release(queue);
    return 0;
}

int mq_setattr(mqd_t number, const struct mq_attr *__restrict attributes, struct mq_attr *__restrict old)
{
    LOCKED(queues);
    struct Descriptor *const descriptor = find_descriptor(number);
    if (attributes != NULL && (attributes->mq_flags & ~O_NONBLOCK) != 0)
        return fail_with(EINVAL);
    if (descriptor == NULL)
        return fail_with(EBADF);
    const struct Queue *const queue = descriptor->queue;
    if (old != NULL)
        *old = (struct mq_attr){.mq_flags = descriptor->flags & O_NONBLOCK, .mq_maxmsg = queue->capacity,
                                .mq_msgsize = queue->message_size, .mq_curmsgs = queue->count};
    if (attributes != NULL)
        descriptor->flags = (descriptor->flags & ~O_NONBLOCK) | (int)attributes->mq_flags;
    return 0;
}

int mq_getattr(mqd_t number, struct mq_attr *attributes) { return mq_setattr(number, NULL, attributes); }

int mq_notify(mqd_t number, const struct sigevent *event)
{
    LOCKED(queues);
    if (event != NULL && event->sigev_notify != SIGEV_NONE && event->sigev_notify != SIGEV_THREAD &&
        (event->sigev_notify != SIGEV_SIGNAL || event->sigev_signo < 0 || event->sigev_signo > SIGRTMAX))
        return fail_with(EINVAL);
    const struct Descriptor *const descriptor = find_descriptor(number);
    if (descriptor == NULL)
        return fail_with(EBADF);
    if (event != NULL && descriptor->queue->notifies)
        return fail_with(EBUSY);
    if (event != NULL)
        descriptor->queue->event = *event;
    descriptor->queue->notifies = event != NULL;
    return 0;
}

// `size` is that of the message to send, or of the buffer to receive into.
static int begin_transfer(struct Transfer *transfer, mqd_t number, size_t size)
{
    LOCKED(queues);
    const struct Descriptor *const descriptor = find_descriptor(number);
    if (descriptor == NULL || !(transfer->is_receive ? can_read : can_write)(descriptor->flags))
        return EBADF;
    struct Queue *const queue = descriptor->queue;
    if (transfer->is_receive ? size < (size_t)queue->message_size : size > (size_t)queue->message_size)
        return EMSGSIZE;
    if (!transfer->is_receive && (transfer->message = malloc(sizeof(struct Message) + size)) == NULL)
        return ENOMEM;
    transfer->descriptor = *descriptor;
    queue->references++;
    queue->receivers += transfer->is_receive;
    return 0;
}

// Also runs if the thread is cancelled while it waits.
static void end_transfer(void *argument)
{
    LOCKED(queues);
    const struct Transfer *const transfer = argument;
    free(transfer->message);
    transfer->descriptor.queue->receivers -= transfer->is_receive;
    release(transfer->descriptor.queue);
}

// Takes a message or a free slot from its semaphore. Returns 0 or an error number.
static int reserve(struct Transfer *transfer, const struct timespec *until)
{
    struct Queue *const queue = transfer->descriptor.queue;
    sem_t *const semaphore = transfer->is_receive ? &queue->messages : &queue->free_slots;
    int result;
    pthread_cleanup_push(end_transfer, transfer);
    if (transfer->descriptor.flags & O_NONBLOCK)
        result = sem_trywait(semaphore);
    else
        result = until != NULL ? sem_timedwait(semaphore, until) : sem_wait(semaphore);
    pthread_cleanup_pop(0);
    return result == 0 ? 0 : errno;
}

// Returns the notification that is due, which is SIGEV_NONE if there is none.
static struct sigevent enqueue(struct Queue *queue, struct Message *message)
{
    LOCKED(queues);
    struct Message **link = &queue->first;
    while (*link != NULL && (*link)->priority >= message->priority)
        link = &(*link)->next;
    message->next = *link;
    *link = message;
    // Messages that waiting receivers are about to take do not count as queued.
    const bool is_due = queue->count++ == queue->receivers && queue->notifies;
    queue->notifies &= !is_due;
    sem_post(&queue->messages);
    return is_due ? queue->event : (struct sigevent){.sigev_notify = SIGEV_NONE};
}

int mq_timedsend(mqd_t number, const char *data, size_t size, unsigned priority, const struct timespec *until)
{
    struct Transfer transfer = {.is_receive = false};
    if (status_of(priority >= MQ_PRIO_MAX ? EINVAL : begin_transfer(&transfer, number, size)) != 0)
        return -1;
    *transfer.message = (struct Message){.priority = priority, .size = size};
    memcpy(transfer.message->data, data, size);
    const int error = reserve(&transfer, until);
    struct sigevent event = {.sigev_notify = SIGEV_NONE};
    if (error == 0) {
        event = enqueue(transfer.descriptor.queue, transfer.message);
        transfer.message = NULL;
    }
    end_transfer(&transfer);
    // The message has been sent, even if the notification cannot be delivered.
    faasm_notify(&event, SI_MESGQ);
    return status_of(error);
}

ssize_t mq_timedreceive(mqd_t number, char *__restrict buffer, size_t size, unsigned *__restrict priority,
                        const struct timespec *__restrict until)
{
    struct Transfer transfer = {.is_receive = true};
    if (status_of(begin_transfer(&transfer, number, size)) != 0)
        return -1;
    const int error = reserve(&transfer, until);
    LOCKED(queues);
    if (error == 0) {
        struct Queue *const queue = transfer.descriptor.queue;
        transfer.message = queue->first;
        queue->first = transfer.message->next;
        queue->count--;
        sem_post(&queue->free_slots);
        size = transfer.message->size;
        memcpy(buffer, transfer.message->data, size);
        if (priority != NULL)
            *priority = transfer.message->priority;
    }
    end_transfer(&transfer);
    return error != 0 ? fail_with(error) : (ssize_t)size;
}

int mq_send(mqd_t number, const char *data, size_t size, unsigned priority)
{
    return mq_timedsend(number, data, size, priority, NULL);
}

ssize_t mq_receive(mqd_t number, char *buffer, size_t size, unsigned *priority)
{
    return mq_timedreceive(number, buffer, size, priority, NULL);
}
