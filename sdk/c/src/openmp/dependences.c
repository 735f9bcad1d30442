// `depend`: the children of a task stand in a line for each address that they name, in the order in which they
// were made. The first of a line may go, and with it those right behind it that read as it does. A task runs
// when it may go in all its lines, and leaves them when it is complete.
#include "runtime.h"

// An item of a `depend` clause, as clang has it.
typedef struct {
    uintptr_t address;
    size_t size;
    uint8_t kind;
} item_t;

// `mutexinoutset` is taken as `inout`: the tasks exclude each other, in one of the orders that are allowed.
enum { IN = 0x1, OUT = 0x3, INOUTSET = 0x8, ALL_MEMORY = 0x80 };
// Every task with dependences reads this address, and one that names `omp_all_memory` writes it.
enum { EVERYTHING = 0 };
enum { FIRST_BUCKETS = 16 };

typedef struct line {
    uintptr_t address;
    struct access *first, *last;
    struct line *next;
} line_t;

typedef struct access {
    task_t *task;
    line_t *line;
    struct access *before, *behind;
    uint8_t kind;
    bool granted;
} access_t;

// A hash table of the lines that somebody stands in.
typedef struct dependences {
    word_t mutex;
    uint32_t lines, bucket_count;
    line_t **buckets;
} table_t;

static line_t **link_to(const table_t *table, uintptr_t address)
{
    const uint32_t hash = (uint32_t)((uint64_t)address * 0x9e3779b97f4a7c15u >> 32);
    line_t **link = &table->buckets[hash & (table->bucket_count - 1)];
    while (*link && (*link)->address != address)
        link = &(*link)->next;
    return link;
}

static void grow(table_t *table)
{
    line_t **old = table->buckets;
    const uint32_t count = table->bucket_count;
    table->bucket_count = count ? 2 * count : FIRST_BUCKETS;
    table->buckets = __omp_allocate(table->bucket_count, sizeof *old);
    for (uint32_t at = 0; at < count; at++) {
        for (line_t *line; (line = old[at]);) {
            old[at] = line->next;
            line->next = NULL;
            *link_to(table, line->address) = line;
        }
    }
    free(old);
}

static line_t *line_of(table_t *table, uintptr_t address)
{
    if (table->lines == table->bucket_count)
        grow(table);
    line_t **link = link_to(table, address);
    if (!*link) {
        *link = __omp_allocate(1, sizeof **link);
        (*link)->address = address;
        table->lines++;
    }
    return *link;
}

static bool may_go(const access_t *access)
{
    const access_t *before = access->before;
    return !before || (before->granted && before->kind == access->kind && access->kind != OUT);
}

static void join_line(table_t *table, task_t *task, uintptr_t address, uint8_t kind)
{
    line_t *line = line_of(table, address);
    access_t *access = line->last;
    if (access && access->task == task) {
        // It names the address twice, and must not wait for itself.
        if (access->kind != kind)
            access->kind = OUT;
        task->blocked -= !access->granted;
    } else {
        access = &task->accesses[task->access_count++];
        *access = (access_t){.task = task, .line = line, .before = line->last, .kind = kind};
        *(line->last ? &line->last->behind : &line->first) = access;
        line->last = access;
    }
    access->granted = may_go(access);
    task->blocked += !access->granted;
}

// Whether the task may run now. If not, whoever lets it go sees to it, and it may be gone on return.
static bool join_lines(task_t *task, const item_t *items, int32_t count)
{
    task_t *parent = task->parent;
    if (!parent->dependences)
        parent->dependences = __omp_allocate(1, sizeof(table_t));
    table_t *table = parent->dependences;
    task->accesses = __omp_allocate((size_t)count + 1, sizeof(access_t));
    mutex_lock(&table->mutex);
    join_line(table, task, EVERYTHING, IN);
    for (const item_t *item = items; item < items + count; item++) {
        if (item->kind & ALL_MEMORY)
            join_line(table, task, EVERYTHING, OUT);
        else if (item->address != EVERYTHING)
            join_line(table, task, item->address, item->kind == IN || item->kind == INOUTSET ? item->kind : OUT);
    }
    const bool ready = task->blocked == 0;
    if (!ready && !task->awaited)
        __omp_count_task(task);
    mutex_unlock(&table->mutex);
    return ready;
}

static void grant(access_t *access)
{
    task_t *task = access->task;
    member_t *maker = task->parent->member;
    access->granted = true;
    if (--task->blocked > 0)
        return;
    if (task->awaited)
        __omp_wake(maker);
    else
        __omp_enqueue(__omp_task && this_team() == maker->team ? this_member() : maker, task);
}

static void leave_line(table_t *table, access_t *access)
{
    line_t *line = access->line;
    *(access->before ? &access->before->behind : &line->first) = access->behind;
    *(access->behind ? &access->behind->before : &line->last) = access->before;
    for (access_t *next = line->first; next && !next->granted && may_go(next); next = next->behind)
        grant(next);
    if (line->first)
        return;
    *link_to(table, line->address) = line->next;
    table->lines--;
    free(line);
}

void __omp_release_dependences(task_t *task)
{
    table_t *table = task->parent->dependences;
    mutex_lock(&table->mutex);
    for (uint32_t at = 0; at < task->access_count; at++)
        leave_line(table, &task->accesses[at]);
    mutex_unlock(&table->mutex);
    free(task->accesses);
}

void __omp_free_dependences(task_t *parent)
{
    if (parent->dependences)
        free(parent->dependences->buckets);
    free(parent->dependences);
}

// clang never gives the second list.
#define ITEMS int32_t count, const item_t *items, int32_t unaliased_count, const item_t *unaliased

int32_t __kmpc_omp_task_with_deps(CALLER, task_data_t *data, ITEMS)
{
    task_t *task = task_of(data), *parent = task->parent;
    take_priority(task);
    if (join_lines(task, items, count))
        __omp_start_task(task);
    // The children may be waiting for an event that the parent has yet to fulfil.
    if (parent->children >= MAX_CHILDREN && !parent->member->team->detaches)
        __omp_wait(parent->member,
                   (wait_t){&parent->children, ~(MAX_CHILDREN / 2 - 1u), 0, .runs_tasks = true, .within = parent});
    return 0;
}

static int32_t do_nothing(int32_t thread, task_data_t *data) { return 0; }

// `taskwait depend`, and what a task whose `if` is false begins with.
void __kmpc_omp_taskwait_deps_51(CALLER, ITEMS, int32_t nowait)
{
    task_t *parent = this_task();
    if (!parent->children)
        return;
    if (nowait) {
        task_data_t *data = data_of(__omp_new_task(parent, sizeof *data));
        *data = (task_data_t){.run = do_nothing};
        __kmpc_omp_task_with_deps(place, thread, data, count, items, 0, NULL);
        return;
    }
    task_t task = {.parent = parent, .awaited = true};
    if (!join_lines(&task, items, count))
        __omp_wait(parent->member, (wait_t){&task.blocked, ~0u, 0, .runs_tasks = true, .within = parent});
    __omp_release_dependences(&task);
}
