// Non-blocking operations whose buffers are copies of array sections (sections.c). The bindings
// that start, test or complete operations report here, in all three interfaces. They cost one load
// while no such operation exists.
#include "bindings.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>

// Handles have a slot number in their low bits, so this many requests rarely collide.
#define BUCKETS 1024

typedef struct faasm_mpi_operation operation;

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
// Operations by their request, or by their window or file if they have none.
static operation *buckets[BUCKETS];
// Operations whose request the program has freed. The request stays allocated until it completes.
static operation *_Atomic freed;
static atomic_int pending;
// The number of operations that have both a request and a window.
static int windowed_requests;
static _Atomic uint64_t issued;

static struct faasm_mpi_section *sections_of(operation *found)
{
    return (struct faasm_mpi_section *)found;
}

static operation **bucket_of(uintptr_t handle)
{
    return &buckets[handle % BUCKETS];
}

// Returns the link that points to the request's operation, or to null.
static operation **find(MPI_Request request)
{
    operation **link = bucket_of((uintptr_t)request);
    while (*link && (!request || (*link)->owner.request != request))
        link = &(*link)->next;
    return link;
}

static operation *unlink_operation(operation **link)
{
    operation *found = *link;
    *link = found->next;
    windowed_requests -= found->owner.request && found->owner.object;
    pending--;
    return found;
}

void faasm_mpi_defer(struct faasm_mpi_call *call, struct faasm_mpi_owner owner)
{
    operation *added = (operation *)call->sections;
    call->sections = NULL;
    pthread_mutex_lock(&lock);
    operation **bucket = bucket_of(owner.request ? (uintptr_t)owner.request : owner.object);
    *added = (operation){.next = *bucket, .owner = owner, .sequence = issued++};
    *bucket = added;
    windowed_requests += owner.request && owner.object;
    pending++;
    pthread_mutex_unlock(&lock);
    faasm_mpi_communicated();
}

static void for_each(int count, const MPI_Request *requests,
                     void (*action)(struct faasm_mpi_section *))
{
    if (!pending)
        return;
    pthread_mutex_lock(&lock);
    for (int i = 0; i < count; i++)
        action(sections_of(*find(requests[i])));
    pthread_mutex_unlock(&lock);
}

void faasm_mpi_starting(int count, const MPI_Request *requests)
{
    for_each(count, requests, faasm_mpi_load_sections);
}

void faasm_mpi_inspected(int count, const MPI_Request *requests)
{
    for_each(count, requests, faasm_mpi_store_sections);
}

MPI_Request *faasm_mpi_watch(struct faasm_mpi_call *call, int count, const MPI_Request *requests)
{
    if ((!pending && !freed) || count <= 0)
        return NULL;
    MPI_Request *copy = faasm_mpi_temporary(call, count, sizeof *copy);
    return copy ? memcpy(copy, requests, count * sizeof *copy) : NULL;
}

void faasm_mpi_tested(int count, const MPI_Request *requests, const MPI_Request *before)
{
    pthread_mutex_lock(&lock);
    for (int i = 0; i < count; i++) {
        operation **link = find(before[i]);
        if (*link && requests[i] == MPI_REQUEST_NULL)
            faasm_mpi_finish_sections(sections_of(unlink_operation(link)));
        else if (*link && (*link)->owner.is_persistent)
            faasm_mpi_store_sections(sections_of(*link));
    }
    pthread_mutex_unlock(&lock);
    faasm_mpi_communicated();
}

uint64_t faasm_mpi_issued(void)
{
    return issued;
}

// An operation that has a request stays registered until the program completes that.
static void synchronize_bucket(operation **link, uintptr_t object, int target, uint64_t limit)
{
    while (*link) {
        const struct faasm_mpi_owner *owner = &(*link)->owner;
        bool is_complete = owner->object == object && (*link)->sequence < limit &&
                           (target == MPI_ANY_SOURCE || target == owner->target);
        if (is_complete && !owner->request) {
            faasm_mpi_finish_sections(sections_of(unlink_operation(link)));
            continue;
        }
        if (is_complete)
            faasm_mpi_store_sections(sections_of(*link));
        link = &(*link)->next;
    }
}

void faasm_mpi_synchronized(uintptr_t object, int target, uint64_t limit)
{
    if (pending) {
        pthread_mutex_lock(&lock);
        synchronize_bucket(bucket_of(object), object, target, limit);
        for (int i = 0; windowed_requests && i < BUCKETS; i++)
            synchronize_bucket(&buckets[i], object, target, limit);
        pthread_mutex_unlock(&lock);
    }
    faasm_mpi_communicated();
}

static void add_freed(operation *added)
{
    pthread_mutex_lock(&lock);
    added->next = freed;
    freed = added;
    pthread_mutex_unlock(&lock);
}

int faasm_mpi_request_free(MPI_Request *request)
{
    operation *found = NULL;
    if (pending) {
        pthread_mutex_lock(&lock);
        operation **link = find(*request);
        found = *link ? unlink_operation(link) : NULL;
        pthread_mutex_unlock(&lock);
    }
    if (!found)
        return PMPI_Request_free(request);
    *request = MPI_REQUEST_NULL;
    add_freed(found);
    faasm_mpi_communicated();
    return MPI_SUCCESS;
}

// The lock is not held during a test, which may run a callback that calls MPI.
void faasm_mpi_communicated(void)
{
    if (!freed)
        return;
    pthread_mutex_lock(&lock);
    operation *next = atomic_exchange(&freed, NULL);
    pthread_mutex_unlock(&lock);
    while (next) {
        operation *tested = next;
        next = tested->next;
        // A test that fails has completed the operation and invoked the error handler.
        int is_complete = false;
        if (PMPI_Test(&tested->owner.request, &is_complete, MPI_STATUS_IGNORE) == MPI_SUCCESS &&
            !is_complete) {
            add_freed(tested);
            continue;
        }
        if (tested->owner.request != MPI_REQUEST_NULL)
            PMPI_Request_free(&tested->owner.request);
        faasm_mpi_finish_sections(sections_of(tested));
    }
}

// The C functions are imports, so the bindings cannot observe an operation that C completes.
__attribute__((destructor)) static void warn_of_unstored_data(void)
{
    if (!pending)
        return;
    bool is_unstored = false;
    pthread_mutex_lock(&lock);
    for (int i = 0; i < BUCKETS; i++)
        for (operation *left = buckets[i]; left; left = left->next)
            is_unstored |= faasm_mpi_has_unstored_data(sections_of(left));
    pthread_mutex_unlock(&lock);
    if (is_unstored)
        fputs("faasm: warning: data that MPI received for a non-contiguous array section never "
              "reached the array, because no call from Fortran completed the operation\n",
              stderr);
}
