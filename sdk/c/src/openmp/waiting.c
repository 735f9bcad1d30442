// How the members of a team wait: they run queued tasks, spin for a moment, and then sleep until whoever
// brings what they wait for, or a task that they may run, wakes them.
#include "runtime.h"

// A spin has to outlast the waking of a thread on a busy machine: else two threads that wait for each other in
// turn never catch each other awake again, and each wait costs a sleep.
static const double SPIN_SECONDS = 200e-6, ACTIVE_SPIN_SECONDS = 2e-3;
// Turns, of a nanosecond or so, of a short spin, and between a long one's looks at the clock.
enum { SHORT_TURNS = 2000, TURNS = 20000 };
// Where spins are in vain, as when threads share a core, ever fewer are long ones: in the end each RETRY-th.
enum { RETRY = 64 };

// Whether a long spin goes on. `until` is 0 at first.
static bool spins_on(double *until)
{
    const double now = omp_get_wtime();
    if (*until == 0)
        *until = now + (__omp_settings.wait_policy == WAIT_ACTIVE ? ACTIVE_SPIN_SECONDS : SPIN_SECONDS);
    return now < *until;
}

static inline bool is_over(const team_t *team, const wait_t *wait)
{
    return (*wait->word & wait->mask) == wait->value || (wait->cancellable && team->cancelled);
}

// Whether there is something to do for a member that has looked at the first `seen` tasks.
static inline bool has_news(const team_t *team, const wait_t *wait, uint64_t seen)
{
    return is_over(team, wait) || (wait->runs_tasks && team->queued != seen);
}

// Whether the news came meanwhile.
static bool spin(member_t *self, const wait_t *wait, uint64_t seen)
{
    const team_t *team = self->team;
    if (!self->spins)
        return false;
    const bool is_long = (self->misses & (self->misses - 1)) == 0 || self->misses % RETRY == 0;
    double until = 0;
    do {
        for (int turns = is_long ? TURNS : SHORT_TURNS; turns > 0; turns--) {
            if (has_news(team, wait, seen)) {
                self->misses = 0;
                return true;
            }
        }
    } while (is_long && spins_on(&until));
    self->misses++;
    return false;
}

void __omp_order(member_t *worker, order_t order)
{
    if (atomic_exchange(&worker->order, order) == ORDER_ASLEEP)
        futex_wake(&worker->order);
}

order_t __omp_await_order(member_t *self)
{
    const wait_t given = {&self->order, ORDER_GIVEN, ORDER_GIVEN, .runs_tasks = false};
    if (self->order == ORDER_NONE && !spin(self, &given, 0))
        swap_if(&self->order, ORDER_NONE, ORDER_ASLEEP);
    while (self->order == ORDER_ASLEEP)
        futex_wait(&self->order, ORDER_ASLEEP);
    return (order_t)atomic_exchange(&self->order, ORDER_NONE);
}

static bool claim_sleeper(member_t *member) { return member->asleep && swap_if(&member->asleep, true, false); }

static bool claim_docked(team_t *team, member_t *worker)
{
    if (worker->docked != team->region || !swap_if(&worker->docked, team->region, 0))
        return false;
    team->idle--;
    return true;
}

void __omp_wake(member_t *member)
{
    if (claim_sleeper(member))
        futex_wake(&member->asleep);
}

void __omp_announce(team_t *team, word_t *word)
{
    if (!team->idle)
        return;
    for (int number = 0; number < team->size; number++) {
        member_t *member = team->members[number];
        if (member->asleep && member->awaited == word && (*word & member->mask) == member->value)
            __omp_wake(member);
    }
}

// A task that waits lets its thread run only its descendants: others might want a lock that it holds, and would
// pile up on the stack without bound. `ancestor` is only compared, since it may be gone.
static bool descends(const task_t *task, const task_t *ancestor, uint32_t depth)
{
    while (ancestor && task->depth > depth)
        task = task->jump->depth >= depth ? task->jump : task->parent;
    return !ancestor || task == ancestor;
}

// Finds an idle member that may run a task, and takes it out of the idle ones.
static member_t *claim_idle(team_t *team, const task_t *task, bool *docked)
{
    for (int number = 0; number < team->size && team->idle; number++) {
        member_t *member = team->members[number];
        if (member->asleep && member->runs_tasks && descends(task, member->within, member->within_depth) &&
            claim_sleeper(member))
            return member;
        if ((*docked = claim_docked(team, member))) {
            team->busy++;
            return member;
        }
    }
    return NULL;
}

void __omp_enqueue(member_t *member, task_t *task)
{
    team_t *team = member->team;
    queue_t *queue = task->priority > 0 ? &team->urgent : &member->queue;
    mutex_lock(&queue->mutex);
    task->newer = NULL;
    task->older = queue->newest;
    while (task->older && task->older->priority > task->priority) {
        task->newer = task->older;
        task->older = task->older->older;
    }
    *(task->older ? &task->older->newer : &queue->oldest) = task;
    *(task->newer ? &task->newer->older : &queue->newest) = task;
    queue->length++;
    team->queued++;
    // While the queue is locked the task cannot end, and so the region cannot.
    bool docked = false;
    member_t *helper = claim_idle(team, task, &docked);
    mutex_unlock(&queue->mutex);
    if (docked)
        __omp_order(helper, ORDER_HELP);
    else if (helper)
        futex_wake(&helper->asleep);
}

static task_t *dequeue(queue_t *queue, bool newest, const task_t *within)
{
    if (!queue->length)
        return NULL;
    mutex_lock(&queue->mutex);
    task_t *task = newest ? queue->newest : queue->oldest;
    while (task && !descends(task, within, within ? within->depth : 0))
        task = newest ? task->older : task->newer;
    if (task) {
        *(task->older ? &task->older->newer : &queue->oldest) = task->newer;
        *(task->newer ? &task->newer->older : &queue->newest) = task->older;
        queue->length--;
    }
    mutex_unlock(&queue->mutex);
    return task;
}

// Of its own tasks a member takes the newest, whose data are at hand; of another's the oldest, which in a
// recursion is the largest.
bool __omp_run_queued(member_t *self, task_t *within)
{
    team_t *team = self->team;
    task_t *task = dequeue(&team->urgent, true, within);
    for (int step = 0; !task && step < team->size; step++)
        task = dequeue(&team->members[(self->number + step) % team->size]->queue, step == 0, within);
    if (task)
        __omp_run_task(self, task);
    return task != NULL;
}

// A worker that has ended its part of the region does not wait for the others: it is called back if they
// make tasks. Once it is no longer `busy`, the team may be in its next region.
void __omp_dock(member_t *self)
{
    team_t *team = self->team;
    member_t *primary = team->members[0];
    uint64_t seen;
    do {
        while ((seen = team->queued) && __omp_run_queued(self, NULL)) {}
        team->idle++;
        self->docked = team->region;
    } while (team->queued != seen && claim_docked(team, self));
    if (--team->busy == 0)
        __omp_wake(primary);
}

static void sleep_once(member_t *self, const wait_t *wait, uint64_t seen)
{
    team_t *team = self->team;
    self->awaited = wait->word;
    self->mask = wait->mask;
    self->value = wait->value;
    self->runs_tasks = wait->runs_tasks;
    self->within = wait->within;
    self->within_depth = wait->within ? wait->within->depth : 0;
    team->idle++;
    self->asleep = true;
    if (!has_news(team, wait, seen))
        futex_wait(&self->asleep, true);
    self->asleep = false;
    team->idle--;
}

void __omp_wait(member_t *self, wait_t wait)
{
    const team_t *team = self->team;
    while (!is_over(team, &wait)) {
        const uint64_t seen = team->queued;
        if (wait.runs_tasks && seen && __omp_run_queued(self, wait.within))
            continue;
        if (!spin(self, &wait, seen))
            sleep_once(self, &wait, seen);
    }
}
