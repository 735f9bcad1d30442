// Reductions over tasks: each thread that runs such a task gets a copy of the variable, and the end of the
// taskgroup combines the copies.
#include "runtime.h"

// A variable of a reduction, as clang has it. The result goes to `shared`, which with the modifier `task` is a
// thread's private copy of `original`.
typedef struct {
    void *shared, *original;
    size_t size;
    void (*initialize)(void *copy, void *original);
    void (*destroy)(void *copy);
    void (*combine)(void *into, void *copy);
    uint32_t flags;
} variable_t;

typedef struct reduction {
    variable_t variable;
    // By the thread's number.
    _Atomic(void *) *copies;
} reduction_t;

taskgroup_t *__kmpc_taskred_init(int32_t thread, int32_t count, const variable_t *variables)
{
    taskgroup_t *group = this_task()->group;
    group->reductions = __omp_allocate((size_t)count, sizeof(reduction_t));
    group->reduction_count = count;
    for (int at = 0; at < count; at++)
        group->reductions[at] =
            (reduction_t){variables[at], __omp_allocate((size_t)this_team()->size, sizeof(void *))};
    return group;
}

// `reduction(task, ...)`: each thread has a taskgroup whose tasks add to its private copy.
taskgroup_t *__kmpc_taskred_modifier_init(CALLER, int32_t worksharing, int32_t count,
                                          const variable_t *variables)
{
    __kmpc_taskgroup(place, thread);
    return __kmpc_taskred_init(thread, count, variables);
}

void __kmpc_task_reduction_modifier_fini(CALLER, int32_t worksharing) { __kmpc_end_taskgroup(place, thread); }

// A task within a task of the reduction knows the variable by the copy that its parent has.
static bool is_of(const reduction_t *reduction, const void *address, int threads)
{
    if (address == reduction->variable.shared || address == reduction->variable.original)
        return true;
    for (int number = 0; number < threads; number++)
        if (reduction->copies[number] == address)
            return true;
    return false;
}

static void *copy_for(reduction_t *reduction, int number)
{
    const variable_t *variable = &reduction->variable;
    if (!reduction->copies[number]) {
        // The room behind it keeps the copies of two threads out of one cache line.
        void *copy = __omp_allocate(1, variable->size + CACHE_LINE);
        if (variable->initialize)
            variable->initialize(copy, variable->original);
        reduction->copies[number] = copy;
    }
    return reduction->copies[number];
}

void *__kmpc_task_reduction_get_th_data(int32_t thread, taskgroup_t *group, void *address)
{
    const member_t *self = this_member();
    for (group = group ? group : this_task()->group; group; group = group->outer)
        for (int at = 0; at < group->reduction_count; at++)
            if (is_of(&group->reductions[at], address, self->team->size))
                return copy_for(&group->reductions[at], self->number);
    __omp_fail("an in_reduction clause names a variable that no enclosing construct reduces");
}

void __omp_finish_reductions(taskgroup_t *group, int threads)
{
    for (int at = 0; at < group->reduction_count; at++) {
        const reduction_t *reduction = &group->reductions[at];
        for (int number = 0; number < threads; number++) {
            void *copy = reduction->copies[number];
            if (!copy)
                continue;
            reduction->variable.combine(reduction->variable.shared, copy);
            if (reduction->variable.destroy)
                reduction->variable.destroy(copy);
            free(copy);
        }
        free(reduction->copies);
    }
    free(group->reductions);
}
