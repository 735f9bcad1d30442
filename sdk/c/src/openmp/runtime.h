// OpenMP's runtime: the `__kmpc_*` functions that clang calls for the pragmas, and those of <omp.h>.
//
// A thread is always in a task, a task is run by a member of a team, and a team is kept, with its threads, by
// the member that began it. So a thread's present task leads to all else, and the thread numbers that clang passes
// around are not needed. Each `__kmpc_*` function has exactly the signature that clang gives it: WebAssembly
// checks them.
#ifndef FAASM_OPENMP_RUNTIME_H

#include <omp.h>
#include <pthread.h>
#include <stddef.h>

#include "futex.h"

#pragma clang diagnostic ignored "-Wunused-parameter"

// What most calls begin with: the place in the source and the thread's number.
#define CALLER const void *place, int32_t thread

// What different threads write lies so far apart.
enum { CACHE_LINE = 64 };
// Most levels of regions that have more than one thread.
enum { MAX_LEVELS = 255 };
// Most numbers in OMP_NUM_THREADS.
enum { MAX_LISTED = 16 };
// By so many loops with `nowait` a thread may be ahead of the slowest. A power of two.
enum { LOOP_SLOTS = 8 };
// The default number of tasks of a `taskloop` for each thread, which evens out uneven ones.
enum { TASKS_PER_THREAD = 8 };

// FAASM_ONE_THREAD builds the runtime for programs without threads, in which every team has one member.
#ifdef FAASM_ONE_THREAD
enum { HAS_THREADS = 0 };
#else
enum { HAS_THREADS = 1 };
#endif

typedef struct task task_t;
typedef struct member member_t;
typedef struct team team_t;

// The internal control variables that a task inherits.
typedef struct {
    int threads, max_levels, thread_limit, device, chunk;
    omp_sched_t schedule;
    omp_allocator_handle_t allocator;
    bool dynamic;
} controls_t;

typedef enum { WAIT_BRIEFLY, WAIT_ACTIVE, WAIT_PASSIVE } wait_policy_t;

// What the environment says.
typedef struct {
    controls_t controls;
    int processors, threads[MAX_LISTED], listed, max_priority;
    _Atomic int teams, teams_thread_limit;
    // 0: as for any pthread.
    size_t stack;
    wait_policy_t wait_policy;
    bool cancellation;
} settings_t;

typedef struct taskgroup {
    struct taskgroup *outer;
    member_t *member;
    word_t pending, cancelled;
    struct reduction *reductions;
    int reduction_count;
} taskgroup_t;

// What clang puts at the start of a task's data, which lie behind its `task_t`.
typedef struct task_data {
    void *shared;
    int32_t (*run)(int32_t thread, struct task_data *data);
    int32_t part;
    int32_t (*destroy)(int32_t thread, struct task_data *data);
    int32_t priority;
} task_data_t;

struct task {
    // `jump` is an ancestor by which any other is reached in a logarithmic number of steps.
    _Alignas(16) task_t *parent;
    task_t *jump;
    // 0 for an implicit task.
    uint32_t depth;
    // Who runs it; until it begins, who made it.
    member_t *member;
    taskgroup_t *group;
    controls_t controls;
    // One for itself, and one for each child that is not freed.
    word_t references;
    // Children that are not complete.
    word_t children;
    // Of a task with `detach`: whether its body or its event, one of both, is done.
    word_t half_done;
    // Its neighbours in a queue.
    task_t *older, *newer;
    // The dependences between its children; its own, and how many of those are not yet met.
    struct dependences *dependences;
    struct access *accesses;
    uint32_t access_count;
    word_t blocked;
    // Bytes of its data.
    size_t size;
    int priority;
    bool final, destroys, detached;
    // Its descendants run at once, like those of a final task.
    bool includes_descendants;
    // Its parent and its group count it. They need not count one that ends before its parent goes on.
    bool counted;
    // An untied task has come to the end of a part, and has another.
    bool continues;
    // It only stands for a parent that waits for its dependences.
    bool awaited;
};

typedef struct {
    word_t mutex, length;
    task_t *oldest, *newest;
} queue_t;

// What the threads share of a loop that is handed out as it runs.
typedef struct {
    _Alignas(CACHE_LINE) _Atomic uint64_t next;
    // The loop that may use it, without the low bits; threads that are done with it.
    word_t turn, left;
    // The iteration whose ordered part may run.
    word_t ordered;
    // Of a doacross loop: a bit for each iteration.
    _Atomic(word_t *) posted;
} loop_slot_t;

// A thread's view of such a loop. Iterations are counted from 0.
typedef struct {
    loop_slot_t *slot;
    omp_sched_t schedule;
    uint64_t first, count, chunk, next_chunk, iteration;
    bool passed_ordered;
} loop_t;

// What a thread waits for: that the bits `mask` of a word are `value`.
typedef struct {
    word_t *word;
    uint32_t mask, value;
    // Whether it runs tasks meanwhile, and the task whose descendants they must be, if any.
    bool runs_tasks;
    task_t *within;
    // Whether it stops waiting when the region is cancelled.
    bool cancellable;
} wait_t;

struct member {
    team_t *team;
    int number;
    pthread_t thread;
    // The team of the regions that it begins.
    team_t *inner;
    task_t implicit;
    // What clauses ask of the next region; 0 where there is none.
    int asked_threads, asked_teams, asked_limit, strict_severity;
    const char *strict_message;
    // Constructs that it has met in this region, and tasks on its stack.
    uint32_t singles, loops, nesting;
    loop_t loop;
    loop_slot_t *doacross;
    int64_t *extents;
    int dimensions;
    // Whether to spin in this region, and how often in a row that was in vain.
    bool spins;
    uint32_t misses;

    // A worker's next order, and the region that it has ended and not been called back to.
    _Alignas(CACHE_LINE) word_t order;
    word_t docked;
    // Whether it sleeps, and a copy of its `wait_t` for those who would wake it.
    word_t asleep, mask, value, runs_tasks, within_depth;
    _Atomic(word_t *) awaited;
    _Atomic(task_t *) within;

    _Alignas(CACHE_LINE) queue_t queue;
};

typedef void (*body_t)(void);

struct team {
    // The task that began the region; none for the team that a thread is in outside all regions.
    task_t *encountering;
    member_t **members;
    // Members in this region, and those that exist.
    int size, kept;
    int level, active_level, league_size, league_number;
    // The team whose `workers` counts this one's, for the thread limit.
    team_t *contention_group;
    uint32_t region;
    bool spins;
    body_t body;
    int argument_count;
    void **arguments;
    controls_t controls;

    _Alignas(CACHE_LINE) word_t workers;
    // Workers that have not ended the region.
    word_t busy;
    word_t arrived, barriers, singles;
    void *broadcast;

    // Tasks that were ever queued in this region.
    _Alignas(CACHE_LINE) _Atomic uint64_t queued;
    word_t cancelled, loop_cancelled, detaches;
    // Members that are asleep or docked.
    _Alignas(CACHE_LINE) word_t idle;
    // Tasks with a priority, the highest newest.
    queue_t urgent;
    loop_slot_t slots[LOOP_SLOTS];
};

// settings.c
extern settings_t __omp_settings;
void __omp_read_settings(void);
void __omp_warn(const char *format, ...) __attribute__((format(printf, 1, 2)));
_Noreturn void __omp_fail(const char *format, ...) __attribute__((format(printf, 1, 2)));
void __kmpc_error(const void *place, int32_t severity, const char *message);
// Zeroed memory; the program ends if there is none.
void *__omp_allocate(size_t count, size_t size);

// teams.c
extern _Thread_local task_t *__omp_task;
task_t *__omp_begin_thread(void);

static inline task_t *this_task(void) { return __omp_task ? __omp_task : __omp_begin_thread(); }
static inline member_t *this_member(void) { return this_task()->member; }
static inline team_t *this_team(void) { return this_member()->team; }
static inline task_data_t *data_of(task_t *task) { return (task_data_t *)(task + 1); }
static inline task_t *task_of(task_data_t *data) { return (task_t *)data - 1; }

// invoke.c
enum { MAX_ARGUMENTS = 127 };
void __omp_invoke(body_t body, int32_t number, int count, void **arguments);

// waiting.c
// The bit that all real orders have.
enum { ORDER_GIVEN = 4 };
typedef enum { ORDER_NONE, ORDER_ASLEEP, ORDER_RUN = ORDER_GIVEN, ORDER_HELP, ORDER_END } order_t;
void __omp_order(member_t *worker, order_t order);
order_t __omp_await_order(member_t *self);
void __omp_dock(member_t *self);
void __omp_wait(member_t *self, wait_t wait);
// Wakes one member if it sleeps; all that wait for what this word now is.
void __omp_wake(member_t *member);
void __omp_announce(team_t *team, word_t *word);
void __omp_enqueue(member_t *member, task_t *task);
bool __omp_run_queued(member_t *self, task_t *within);

// tasks.c
// A task with so many children that wait for each other lets half of them end before it makes more. A power of two.
enum { MAX_CHILDREN = 8192 };
task_t *__omp_new_task(task_t *parent, size_t size);
void __omp_count_task(task_t *task);
void __omp_start_task(task_t *task);
void __omp_run_task(member_t *self, task_t *task);
void __omp_discard_task(task_t *task);
void __omp_finish_descendants(member_t *self);
bool __omp_task_cancelled(const task_t *task);
void __omp_free_spare_tasks(void);
void __kmpc_taskgroup(CALLER);
void __kmpc_end_taskgroup(CALLER);

static inline void take_priority(task_t *task)
{
    const int asked = data_of(task)->priority, most = __omp_settings.max_priority;
    task->priority = asked < 0 ? 0 : asked < most ? asked : most;
}

// dependences.c
void __omp_release_dependences(task_t *task);
void __omp_free_dependences(task_t *parent);

// task_reductions.c
void __omp_finish_reductions(taskgroup_t *group, int threads);

// loops.c
void __kmpc_ordered(CALLER);
loop_slot_t *__omp_enter_slot(member_t *self);
void __omp_leave_slot(member_t *self, loop_slot_t **slot);
void __omp_reset_slots(team_t *team);

#endif
