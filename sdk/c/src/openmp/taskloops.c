// `taskloop`: clang makes one task, of which each part of the loop gets a copy with its own bounds.
#include "runtime.h"

#include <string.h>

enum { BY_DEFAULT, BY_GRAINSIZE, BY_NUM_TASKS };

// Constructs the copy's private variables, and tells it whether it has the last iteration.
typedef void (*duplicate_t)(task_data_t *copy, task_data_t *original, int32_t last);

// The same place in a copy as in the original.
static void *in_copy(task_data_t *copy, const task_data_t *original, const void *place)
{
    return (char *)copy + ((const char *)place - (const char *)original);
}

static task_t *copy_of(task_t *original)
{
    task_t *copy = __omp_new_task(original->parent, original->size);
    task_data_t *data = memcpy(data_of(copy), data_of(original), original->size);
    data->shared = in_copy(data, data_of(original), data->shared);
    copy->final = original->final;
    copy->destroys = original->destroys;
    take_priority(copy);
    return copy;
}

// The loop's step is 1, and clang puts the taskgroup around the call itself.
void __kmpc_taskloop_5(CALLER, task_data_t *data, int32_t deferred, const uint64_t *lower,
                       const uint64_t *upper, int64_t step, int32_t nogroup, int32_t by,
                       uint64_t amount, int32_t strict, duplicate_t duplicate)
{
    task_t *original = task_of(data);
    member_t *self = this_member();
    const uint64_t count = (int64_t)*upper < (int64_t)*lower ? 0 : *upper - *lower + 1;
    // An empty loop of an unsigned variable looks as if it had 2^32 iterations, and only its tasks know better.
    if (amount == 0 || *upper == UINT32_MAX)
        by = BY_DEFAULT;
    const bool exact = by == BY_GRAINSIZE && strict;
    uint64_t tasks = (uint64_t)self->team->size * TASKS_PER_THREAD;
    if (by == BY_NUM_TASKS)
        tasks = amount;
    else if (by == BY_GRAINSIZE)
        tasks = count / amount + (count < amount || (exact && count % amount));
    if (tasks > count)
        tasks = count;

    for (uint64_t number = 0, done = 0; number < tasks && !__omp_task_cancelled(original); number++) {
        uint64_t size = exact ? amount : count / tasks + (number < count % tasks);
        if (size > count - done)
            size = count - done;
        task_t *copy = copy_of(original);
        *(uint64_t *)in_copy(data_of(copy), data, lower) = *lower + done;
        done += size;
        *(uint64_t *)in_copy(data_of(copy), data, upper) = *lower + done - 1;
        if (duplicate)
            duplicate(data_of(copy), data, done == count);
        if (deferred)
            __omp_start_task(copy);
        else
            __omp_run_task(self, copy);
    }
    __omp_discard_task(original);
}

void __kmpc_taskloop(CALLER, task_data_t *data, int32_t deferred, const uint64_t *lower,
                     const uint64_t *upper, int64_t step, int32_t nogroup, int32_t by,
                     uint64_t amount, duplicate_t duplicate)
{
    __kmpc_taskloop_5(place, thread, data, deferred, lower, upper, step, nogroup, by, amount, false, duplicate);
}
