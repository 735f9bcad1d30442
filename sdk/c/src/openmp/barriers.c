// Barriers, the constructs that one thread of a team runs, and cancellation.
#include "runtime.h"

enum { CANCEL_PARALLEL = 1, CANCEL_LOOP, CANCEL_SECTIONS, CANCEL_TASKGROUP };

// Whether the region is cancelled: then some threads never come, and nobody waits for them.
int32_t __kmpc_cancel_barrier(CALLER)
{
    member_t *self = this_member();
    team_t *team = self->team;
    // Each member sees to the tasks that stem from it, so all are complete when the last arrives.
    __omp_finish_descendants(self);
    const uint32_t next = team->barriers + 1;
    if (team->cancelled)
        return true;
    if (++team->arrived < (uint32_t)team->size) {
        __omp_wait(self, (wait_t){&team->barriers, ~0u, next, .runs_tasks = true, .cancellable = true});
        return (int32_t)team->cancelled;
    }
    team->arrived = 0;
    if (team->loop_cancelled)
        team->loop_cancelled = false;
    team->barriers = next;
    __omp_announce(team, &team->barriers);
    return (int32_t)team->cancelled;
}

void __kmpc_barrier(CALLER) { __kmpc_cancel_barrier(place, thread); }
void __kmpc_flush(const void *place) { atomic_thread_fence(memory_order_seq_cst); }

int32_t __kmpc_master(CALLER) { return this_member()->number == 0; }
void __kmpc_end_master(CALLER) {}
int32_t __kmpc_masked(CALLER, int32_t filter) { return this_member()->number == filter; }
void __kmpc_end_masked(CALLER) {}

int32_t __kmpc_single(CALLER)
{
    member_t *self = this_member();
    const uint32_t before = self->singles++;
    return self->team->singles == before && swap_if(&self->team->singles, before, before + 1);
}

void __kmpc_end_single(CALLER) {}

void __kmpc_copyprivate(CALLER, size_t size, void *variables, void (*copy)(void *to, void *from),
                        int32_t ran_single)
{
    team_t *team = this_team();
    if (ran_single)
        team->broadcast = variables;
    if (!__kmpc_cancel_barrier(place, thread) && !ran_single)
        copy(variables, team->broadcast);
    __kmpc_barrier(place, thread);
}

int32_t __kmpc_cancellationpoint(CALLER, int32_t kind)
{
    const task_t *task = this_task();
    const team_t *team = task->member->team;
    if (kind == CANCEL_TASKGROUP)
        return __omp_task_cancelled(task);
    return (int32_t)(kind == CANCEL_PARALLEL ? team->cancelled : team->loop_cancelled);
}

int32_t __kmpc_cancel(CALLER, int32_t kind)
{
    const task_t *task = this_task();
    team_t *team = task->member->team;
    if (!__omp_settings.cancellation)
        return false;
    if (kind == CANCEL_TASKGROUP) {
        if (task->group)
            task->group->cancelled = true;
    } else if (kind == CANCEL_PARALLEL) {
        team->cancelled = true;
        for (int number = 0; number < team->size; number++)
            __omp_wake(team->members[number]);
    } else {
        team->loop_cancelled = true;
    }
    return true;
}
