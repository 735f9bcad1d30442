// What Fortran programs call for the constructs that the compiler driver translates itself, in
// src/cc/fortran/openmp. Iterations are counted from 0.
#include "runtime.h"

static word_t combining;

static uint64_t smaller(uint64_t a, uint64_t b) { return a < b ? a : b; }

// The end of the task of a `taskloop` that starts at `begin`. A clause that is absent has the value 0.
uint64_t __omp_flang_task_end(uint64_t begin, uint64_t count, uint64_t grainsize, uint64_t tasks, int32_t strict)
{
    if (grainsize && strict)
        return smaller(begin + grainsize, count);
    if (grainsize)
        tasks = count < grainsize ? 1 : count / grainsize;
    else if (!tasks)
        tasks = (uint64_t)this_team()->size * TASKS_PER_THREAD;
    const uint64_t each = count / tasks, larger = count % tasks;
    return begin + each + (begin < larger * (each + 1));
}

// The size of the chunks that `distribute` deals to the teams in turn. By default, each team gets at most one.
uint64_t __omp_flang_team_chunk(uint64_t count, uint64_t asked)
{
    return asked ? asked : count ? (count - 1) / (uint64_t)this_team()->league_size + 1 : 1;
}

// The number of this team's iterations.
uint64_t __omp_flang_team_count(uint64_t count, uint64_t chunk)
{
    const team_t *team = this_team();
    const uint64_t round = chunk * (uint64_t)team->league_size, before = chunk * (uint64_t)team->league_number;
    const uint64_t rest = count % round;
    return count / round * chunk + (rest > before ? smaller(rest - before, chunk) : 0);
}

// This team's n-th iteration.
uint64_t __omp_flang_team_iteration(uint64_t n, uint64_t chunk)
{
    const team_t *team = this_team();
    return (n / chunk * (uint64_t)team->league_size + (uint64_t)team->league_number) * chunk + n % chunk;
}

uint64_t __omp_flang_event(void) { return (uintptr_t)this_task(); }

// The descendants of a task in a reduction may combine their results with its copy, so they must not run beside it.
void __omp_flang_begin_reduction(void) { this_task()->includes_descendants = true; }
void __omp_flang_begin_combine(void) { mutex_lock(&combining); }
void __omp_flang_end_combine(void) { mutex_unlock(&combining); }

// Replaces `ordered depend`: waits until all earlier iterations are complete.
void faasm_omp_await_turn_(void) { __kmpc_ordered(NULL, 0); }
