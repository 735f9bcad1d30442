// Parallel regions and leagues: how large a team is, and the life of its threads.
#include "runtime.h"

#include <stdarg.h>
#include <string.h>

#include "../snapshot.h"

_Thread_local task_t *__omp_task;

// Workers that are in a region, of all teams of the program.
static word_t all_workers;
// Ends the teams of a thread that ends.
static pthread_key_t teams_key;

static void *new_lines(size_t size)
{
    void *memory = aligned_alloc(CACHE_LINE, size);
    return memory ? memset(memory, 0, size) : NULL;
}

// Makes room for one more member; the team has it once `kept` counts it.
static member_t *new_member(team_t *team)
{
    member_t **members = realloc(team->members, (size_t)(team->kept + 1) * sizeof *members);
    if (!members)
        return NULL;
    team->members = members;
    member_t *member = members[team->kept] = new_lines(sizeof *member);
    if (member) {
        member->team = team;
        member->number = team->kept;
        member->implicit = (task_t){.jump = &member->implicit, .member = member, .references = 1};
    }
    return member;
}

static team_t *new_team(void)
{
    team_t *team = new_lines(sizeof *team);
    if (!team || !new_member(team))
        __omp_fail("out of memory");
    team->size = team->kept = team->league_size = 1;
    team->contention_group = team;
    return team;
}

// Ends the threads of a team that is in no region, and of those within it.
static void free_team(team_t *team)
{
    if (!team)
        return;
    for (int number = 1; number < team->kept; number++)
        __omp_order(team->members[number], ORDER_END);
    for (int number = 1; number < team->kept; number++)
        pthread_join(team->members[number]->thread, NULL);
    for (int number = 0; number < team->kept; number++) {
        member_t *member = team->members[number];
        free_team(member->inner);
        __omp_free_dependences(&member->implicit);
        free(member);
    }
    free(team->members);
    free(team);
}

static void begin_implicit_task(member_t *self)
{
    self->implicit.controls = self->team->controls;
    self->singles = self->loops = 0;
    self->loop.slot = self->doacross = NULL;
    self->spins = self->team->spins;
    __omp_task = &self->implicit;
}

static void end_thread(void *initial)
{
    team_t *team = initial;
    __omp_finish_descendants(team->members[0]);
    free_team(team);
    __omp_free_spare_tasks();
    __omp_task = NULL;
}

static void make_key(void)
{
    if (pthread_key_create(&teams_key, end_thread) != 0)
        __omp_fail("pthread_key_create failed: no keys are left");
}

// Each thread of the program's own that uses OpenMP is the initial thread of a team of one.
task_t *__omp_begin_thread(void)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    __omp_read_settings();
    pthread_once(&once, make_key);
    team_t *team = new_team();
    team->controls = __omp_settings.controls;
    pthread_setspecific(teams_key, team);
    begin_implicit_task(team->members[0]);
    return __omp_task;
}

static void *work(void *member)
{
    member_t *self = member;
    team_t *team = self->team;
    for (order_t order; (order = __omp_await_order(self)) != ORDER_END;) {
        if (order == ORDER_RUN) {
            begin_implicit_task(self);
            __omp_invoke(team->body, self->number, team->argument_count, team->arguments);
            __omp_finish_descendants(self);
        }
        __omp_dock(self);
    }
    __omp_free_spare_tasks();
    // Destructors of thread-local objects run after this, in no region.
    __omp_task = NULL;
    return NULL;
}

static bool add_worker(team_t *team)
{
    member_t *worker = new_member(team);
    pthread_attr_t attributes;
    bool made = worker && pthread_attr_init(&attributes) == 0;
    if (made) {
        if (__omp_settings.stack)
            pthread_attr_setstacksize(&attributes, __omp_settings.stack);
        made = pthread_create(&worker->thread, &attributes, work, worker) == 0;
        pthread_attr_destroy(&attributes);
    }
    if (made)
        team->kept++;
    else
        free(worker);
    return made;
}

// How many workers a region gets by the rules of OpenMP; they count against the thread limit from now on.
static int reserve_workers(const task_t *task, int threads)
{
    const team_t *outer = task->member->team;
    const controls_t *controls = &task->controls;
    if (HAS_THREADS == 0 || threads <= 1 || outer->active_level >= controls->max_levels)
        return 0;
    const int free_processors = __omp_settings.processors - (int)all_workers;
    if (controls->dynamic && threads > free_processors)
        threads = free_processors;
    word_t *workers = &outer->contention_group->workers;
    for (;;) {
        const uint32_t before = *workers;
        const int left = controls->thread_limit - (int)before;
        const int granted = (threads < left ? threads : left) - 1;
        if (granted <= 0)
            return 0;
        if (swap_if(workers, before, before + (uint32_t)granted))
            return granted;
    }
}

// Gives a team so many workers, or as many as can be made.
static void staff(team_t *team, int workers)
{
    static word_t warned;
    while (team->kept <= workers && add_worker(team)) {}
    team->size = workers + 1;
    if (team->kept < team->size) {
        if (swap_if(&warned, false, true))
            __omp_warn("a region has %d threads instead of %d: the function has reached its memory "
                       "or thread limit (OMP_STACKSIZE sets each thread's stack size)", team->kept, team->size);
        team->contention_group->workers -= (uint32_t)(team->size - team->kept);
        team->size = team->kept;
    }
    const uint32_t running = team->size > 1 ? all_workers += (uint32_t)team->size - 1 : all_workers;
    team->spins = running < (uint32_t)__omp_settings.processors && __omp_settings.wait_policy != WAIT_PASSIVE;
}

// Makes the calling task's team ready for a region of at most so many threads.
static team_t *prepare(task_t *task, int threads)
{
    member_t *self = task->member;
    const team_t *outer = self->team;
    if (!self->inner)
        self->inner = new_team();
    team_t *team = self->inner;
    team->encountering = task;
    team->contention_group = outer->contention_group;
    staff(team, reserve_workers(task, threads));
    team->level = outer->level + 1;
    team->active_level = outer->active_level + (team->size > 1);
    team->league_size = outer->league_size;
    team->league_number = outer->league_number;
    team->controls = task->controls;
    if (team->level < __omp_settings.listed)
        team->controls.threads = __omp_settings.threads[team->level];
    // No member is docked in a region 0.
    team->region = team->region + 1 ? team->region + 1 : 1;
    self->asked_threads = self->strict_severity = 0;
    return team;
}

// A store costs a fence, and takes the line from those who will read it.
#define CLEAR(word) ((word) ? (void)((word) = 0) : (void)0)

// Waits for the workers and for all tasks. After that nobody else uses the team.
static void join(team_t *team)
{
    member_t *self = team->members[0];
    __omp_finish_descendants(self);
    if (team->size > 1) {
        __omp_wait(self, (wait_t){.word = &team->busy, .mask = ~0u, .runs_tasks = true});
        team->contention_group->workers -= (uint32_t)team->size - 1;
        all_workers -= (uint32_t)team->size - 1;
    }
    if (self->loops || team->cancelled)
        __omp_reset_slots(team);
    CLEAR(team->arrived);
    CLEAR(team->singles);
    CLEAR(team->queued);
    CLEAR(team->cancelled);
    CLEAR(team->loop_cancelled);
    CLEAR(team->detaches);
    CLEAR(team->idle);
    __omp_task = team->encountering;
}

static void take_arguments(void **arguments, int count, va_list list)
{
    for (int at = 0; at < count; at++)
        arguments[at] = va_arg(list, void *);
}

static int checked(int count)
{
    if (count > MAX_ARGUMENTS)
        __omp_fail("a region uses %d local variables of the enclosing function, but the limit is %d; "
                   "move some into a struct", count, MAX_ARGUMENTS);
    return count;
}

void __kmpc_fork_call(const void *place, int32_t count, body_t body, ...)
{
    void *arguments[checked(count) + 1];
    va_list list;
    va_start(list, body);
    take_arguments(arguments, count, list);
    va_end(list);

    task_t *task = this_task();
    const member_t *self = task->member;
    const int threads = self->asked_threads > 0 ? self->asked_threads : task->controls.threads;
    const int severity = self->strict_severity;
    team_t *team = prepare(task, threads);
    if (severity && team->size < threads)
        __kmpc_error(place, severity,
                     self->strict_message ? self->strict_message : "num_threads(strict) cannot be met");
    team->body = body;
    team->argument_count = count;
    team->arguments = arguments;
    team->busy = (uint32_t)team->size - 1;
    for (int number = 1; number < team->size; number++)
        __omp_order(team->members[number], ORDER_RUN);
    begin_implicit_task(team->members[0]);
    __omp_invoke(body, 0, count, arguments);
    join(team);
}

// A region whose `if` is false: the program calls the body between these two.
void __kmpc_serialized_parallel(CALLER) { begin_implicit_task(prepare(this_task(), 1)->members[0]); }
void __kmpc_end_serialized_parallel(CALLER) { join(this_team()); }

// The teams of a league cannot wait for each other, so they run one after another.
void __kmpc_fork_teams(const void *place, int32_t count, body_t body, ...)
{
    void *arguments[checked(count) + 1];
    va_list list;
    va_start(list, body);
    take_arguments(arguments, count, list);
    va_end(list);

    task_t *task = this_task();
    member_t *self = task->member;
    const int teams = self->asked_teams > 0 ? self->asked_teams : omp_get_max_teams();
    const int limit = self->asked_limit > 0 ? self->asked_limit : __omp_settings.teams_thread_limit;
    self->asked_teams = self->asked_limit = 0;
    for (int number = 0; number < teams; number++) {
        team_t *team = prepare(task, 1);
        team->level = team->active_level = 0;
        team->league_size = teams;
        team->league_number = number;
        team->contention_group = team;
        team->controls = task->controls;
        if (limit > 0)
            team->controls.thread_limit = limit;
        begin_implicit_task(team->members[0]);
        __omp_invoke(body, 0, count, arguments);
        join(team);
    }
}

int32_t __kmpc_global_thread_num(const void *place) { return 0; }
void __kmpc_push_num_threads(CALLER, int32_t threads) { this_member()->asked_threads = threads; }
// The node places threads.
void __kmpc_push_proc_bind(CALLER, int32_t policy) {}

void __kmpc_push_num_threads_strict(CALLER, int32_t threads, int32_t severity, const char *message)
{
    member_t *self = this_member();
    self->asked_threads = threads;
    self->strict_severity = severity;
    self->strict_message = message;
}

void __kmpc_push_num_teams(CALLER, int32_t teams, int32_t limit)
{
    member_t *self = this_member();
    self->asked_teams = teams;
    self->asked_limit = limit;
}

// Of a `target` region, which is a task of its own then.
void __kmpc_set_thread_limit(CALLER, int32_t limit)
{
    if (limit > 0)
        this_task()->controls.thread_limit = limit;
}

int omp_pause_resource_all(omp_pause_resource_t kind)
{
    member_t *self = this_member();
    if (self->team->encountering || (kind != omp_pause_soft && kind != omp_pause_hard))
        return -1;
    // A soft pause keeps threadprivate variables, and threads that sleep take nothing but their memory.
    if (kind == omp_pause_hard) {
        free_team(self->inner);
        self->inner = NULL;
    }
    return 0;
}

// A snapshot cannot hold threads, so the idle workers exit. A call's first region starts new ones.
void faasm_prepare_openmp(void)
{
    if (__omp_task != NULL)
        omp_pause_resource_all(omp_pause_hard);
}
