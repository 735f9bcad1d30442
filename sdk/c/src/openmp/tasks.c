// The life of an explicit task: whether it is queued or run at once, its end, and waiting for it.
#include "runtime.h"

#include <sched.h>

// clang's flags of a task.
enum { FINAL = 0x2, DESTRUCTORS = 0x8 };

// A member with so many queued tasks runs the next one at once, which bounds their memory.
enum { QUEUE_LENGTH = 256 };
// Tasks of this depth are part of a recursion: a few large ones in the queue keep others at work, and the
// many small ones are cheapest when run at once.
enum { RECURSION_DEPTH = 4, RECURSION_QUEUE_LENGTH = 4 };
// With so many tasks on its stack a member rather queues the next, up to a far greater length.
enum { MAX_NESTING = 100, NESTED_QUEUE_LENGTH = 1 << 16 };
// A thread keeps so many ended tasks with up to so many bytes of data, to spare it malloc.
enum { MAX_SPARE = 128, SPARE_SIZE = 128 };

static _Thread_local task_t *spare;
static _Thread_local int spare_count;

task_t *__omp_new_task(task_t *parent, size_t size)
{
    task_t *task = size <= SPARE_SIZE ? spare : NULL;
    if (task) {
        spare = task->older;
        spare_count--;
    } else if (!(task = malloc(sizeof *task + (size < SPARE_SIZE ? SPARE_SIZE : size)))) {
        __omp_fail("out of memory for a task");
    }
    task_t *jump = parent->jump;
    const bool doubles = parent->depth - jump->depth == jump->depth - jump->jump->depth;
    *task = (task_t){.parent = parent,
                     .jump = doubles ? jump->jump : parent,
                     .depth = parent->depth + 1,
                     .member = parent->member,
                     .group = parent->group,
                     .controls = parent->controls,
                     .references = 1,
                     .size = size,
                     .final = parent->final,
                     .includes_descendants = parent->includes_descendants};
    return task;
}

static void free_task(task_t *task)
{
    if (task->dependences)
        __omp_free_dependences(task);
    // A thread that only fulfils an event is in no team, and nothing would free what it keeps.
    if (task->size > SPARE_SIZE || spare_count == MAX_SPARE || !__omp_task) {
        free(task);
        return;
    }
    task->older = spare;
    spare = task;
    spare_count++;
}

void __omp_free_spare_tasks(void)
{
    for (; spare_count > 0; spare_count--) {
        task_t *task = spare;
        spare = task->older;
        free(task);
    }
}

// Drops a reference. When only its own is left to an implicit task, all its descendants are complete.
static void release(task_t *task)
{
    while (task->depth > 0) {
        if (--task->references > 0)
            return;
        task_t *parent = task->parent;
        free_task(task);
        task = parent;
    }
    member_t *member = task->member;
    if (--task->references == 1)
        __omp_wake(member);
}

void __omp_count_task(task_t *task)
{
    if (task->counted)
        return;
    task->counted = true;
    task->parent->references++;
    task->parent->children++;
    if (task->group)
        task->group->pending++;
}

static void complete(task_t *task)
{
    task_t *parent = task->parent;
    if (task->accesses)
        __omp_release_dependences(task);
    if (task->counted) {
        // The group is gone once it is empty.
        member_t *waiter = task->group ? task->group->member : NULL;
        if (waiter && --task->group->pending == 0)
            __omp_wake(waiter);
        const uint32_t left = --parent->children;
        if (left == 0 || left == MAX_CHILDREN / 2 - 1)
            __omp_wake(parent->member);
    } else if (task->references == 1) {
        free_task(task);
        return;
    } else {
        parent->references++;
    }
    release(task);
}

static void destroy_variables(task_t *task)
{
    if (task->destroys)
        data_of(task)->destroy(0, data_of(task));
}

static void end_task(task_t *task, task_t *resumed)
{
    destroy_variables(task);
    __omp_task = resumed;
    task->member->nesting--;
    if (!task->detached || atomic_exchange(&task->half_done, true))
        complete(task);
}

static void begin_task(member_t *self, task_t *task)
{
    task->member = self;
    self->nesting++;
    __omp_task = task;
}

// An untied task comes in parts, and asks for each next one. They all run here.
static void run_parts(task_t *task)
{
    while (task->continues) {
        task->continues = false;
        data_of(task)->run(0, data_of(task));
    }
}

bool __omp_task_cancelled(const task_t *task)
{
    if (!__omp_settings.cancellation)
        return false;
    for (const taskgroup_t *group = task->group; group; group = group->outer)
        if (group->cancelled)
            return true;
    return task->member->team->cancelled;
}

void __omp_run_task(member_t *self, task_t *task)
{
    task_t *resumed = __omp_task;
    begin_task(self, task);
    // Who would fulfil the event of a task that does not run?
    task->continues = task->detached || !__omp_task_cancelled(task);
    run_parts(task);
    end_task(task, resumed);
}

void __omp_discard_task(task_t *task)
{
    destroy_variables(task);
    free_task(task);
}

static bool is_worth_queueing(const member_t *self, const task_t *task)
{
    const team_t *team = self->team;
    // Outside all regions no barrier would run it.
    if (task->parent->final || task->parent->includes_descendants || !team->encountering)
        return false;
    const int length = (int)self->queue.length;
    if (self->nesting >= MAX_NESTING)
        return length < NESTED_QUEUE_LENGTH;
    if (team->size == 1)
        return false;
    if (task->priority > 0)
        return team->urgent.length < QUEUE_LENGTH;
    if (task->depth < RECURSION_DEPTH)
        return length < QUEUE_LENGTH || length < 2 * team->size;
    return length < RECURSION_QUEUE_LENGTH || (team->idle && length < 2 * __omp_settings.processors);
}

// For a task that depends on no other any more, in the thread that made it.
void __omp_start_task(task_t *task)
{
    member_t *self = task->parent->member;
    if (is_worth_queueing(self, task)) {
        __omp_count_task(task);
        __omp_enqueue(self, task);
    } else {
        __omp_run_task(self, task);
    }
}

task_data_t *__kmpc_omp_task_alloc(CALLER, int32_t flags, size_t size, size_t shared_size,
                                   int32_t (*run)(int32_t, task_data_t *))
{
    const size_t shared_at = (size + 7) & ~(size_t)7;
    task_t *task = __omp_new_task(this_task(), shared_at + shared_size);
    task->final |= (flags & FINAL) != 0;
    task->destroys = flags & DESTRUCTORS;
    task_data_t *data = data_of(task);
    // The program sets the priority, if the task has one.
    *data = (task_data_t){.shared = (char *)data + shared_at, .run = run};
    return data;
}

// Of a `target` region with `nowait`.
task_data_t *__kmpc_omp_target_task_alloc(CALLER, int32_t flags, size_t size, size_t shared_size,
                                          int32_t (*run)(int32_t, task_data_t *), int64_t device)
{
    return __kmpc_omp_task_alloc(place, thread, flags, size, shared_size, run);
}

int32_t __kmpc_omp_task(CALLER, task_data_t *data)
{
    task_t *task = task_of(data);
    if (task == __omp_task) {
        task->continues = true;
        return 0;
    }
    take_priority(task);
    __omp_start_task(task);
    return 0;
}

// A task whose `if` is false: the program runs it, or its first part, between these two.
void __kmpc_omp_task_begin_if0(CALLER, task_data_t *data) { begin_task(this_member(), task_of(data)); }

void __kmpc_omp_task_complete_if0(CALLER, task_data_t *data)
{
    task_t *task = task_of(data);
    run_parts(task);
    end_task(task, task->parent);
}

// The node places threads.
int32_t __kmpc_omp_reg_task_with_affinity(CALLER, task_data_t *data, int32_t count, void *places) { return 0; }

// Called for `detach` before the task starts. Unlike clang, flang sets no flag for that clause.
void *__kmpc_task_allow_completion_event(CALLER, task_data_t *data)
{
    task_t *task = task_of(data);
    task->detached = true;
    task->member->team->detaches = true;
    __omp_count_task(task);
    return task;
}

void omp_fulfill_event(omp_event_handle_t event)
{
    task_t *task = (task_t *)event;
    if (atomic_exchange(&task->half_done, true))
        complete(task);
}

int32_t __kmpc_omp_taskwait(CALLER)
{
    task_t *task = this_task();
    if (task->children)
        __omp_wait(task->member, (wait_t){&task->children, ~0u, 0, .runs_tasks = true, .within = task});
    return 0;
}

int32_t __kmpc_omp_taskyield(CALLER, int32_t part)
{
    task_t *task = this_task();
    member_t *self = task->member;
    // Programs wait for other threads by this in a loop, and those may need this one's core.
    if (!__omp_run_queued(self, task) && self->team->size > 1 && !self->spins)
        sched_yield();
    return 0;
}

void __omp_finish_descendants(member_t *self)
{
    if (self->implicit.references != 1)
        __omp_wait(self, (wait_t){&self->implicit.references, ~0u, 1, .runs_tasks = true});
}

void __kmpc_taskgroup(CALLER)
{
    task_t *task = this_task();
    taskgroup_t *group = __omp_allocate(1, sizeof *group);
    group->outer = task->group;
    group->member = task->member;
    task->group = group;
}

void __kmpc_end_taskgroup(CALLER)
{
    task_t *task = this_task();
    taskgroup_t *group = task->group;
    __omp_wait(task->member, (wait_t){&group->pending, ~0u, 0, .runs_tasks = true, .within = task});
    if (group->reductions)
        __omp_finish_reductions(group, task->member->team->size);
    task->group = group->outer;
    free(group);
}
