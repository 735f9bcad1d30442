// The functions of <omp.h> that ask for, and set, how regions run.
#include "runtime.h"

static controls_t *controls(void) { return &this_task()->controls; }

static settings_t *settings(void)
{
    __omp_read_settings();
    return &__omp_settings;
}

int omp_get_thread_num(void) { return this_member()->number; }
int omp_get_num_threads(void) { return this_team()->size; }
int omp_get_max_threads(void) { return controls()->threads; }
void omp_set_num_threads(int count) { controls()->threads = count > 0 ? count : 1; }
int omp_get_thread_limit(void) { return controls()->thread_limit; }
int omp_get_num_procs(void) { return settings()->processors; }
int omp_in_parallel(void) { return this_team()->active_level > 0; }
int omp_get_dynamic(void) { return controls()->dynamic; }
void omp_set_dynamic(int dynamic) { controls()->dynamic = dynamic; }
int omp_get_cancellation(void) { return settings()->cancellation; }

int omp_get_level(void) { return this_team()->level; }
int omp_get_active_level(void) { return this_team()->active_level; }
int omp_get_supported_active_levels(void) { return MAX_LEVELS; }
int omp_get_max_active_levels(void) { return controls()->max_levels; }
int omp_get_nested(void) { return controls()->max_levels > 1 && controls()->max_levels > omp_get_active_level(); }

void omp_set_max_active_levels(int levels)
{
    if (levels >= 0)
        controls()->max_levels = levels < MAX_LEVELS ? levels : MAX_LEVELS;
}

void omp_set_nested(int nested)
{
    if (nested || controls()->max_levels > 1)
        controls()->max_levels = nested ? MAX_LEVELS : 1;
}

static const member_t *ancestor(int level)
{
    const member_t *member = this_member();
    if (level < 0 || level > member->team->level)
        return NULL;
    while (member->team->level > level)
        member = member->team->encountering->member;
    return member;
}

int omp_get_ancestor_thread_num(int level)
{
    const member_t *member = ancestor(level);
    return member ? member->number : -1;
}

int omp_get_team_size(int level)
{
    const member_t *member = ancestor(level);
    return member ? member->team->size : -1;
}

void omp_set_schedule(omp_sched_t kind, int chunk)
{
    const omp_sched_t plain = kind & ~omp_sched_monotonic;
    if (plain < omp_sched_static || plain > omp_sched_auto)
        return;
    controls()->schedule = kind;
    controls()->chunk = chunk > 0 ? chunk : plain == omp_sched_dynamic || plain == omp_sched_guided;
}

void omp_get_schedule(omp_sched_t *kind, int *chunk)
{
    *kind = controls()->schedule;
    *chunk = controls()->chunk;
}

int omp_get_num_teams(void) { return this_team()->league_size; }
int omp_get_team_num(void) { return this_team()->league_number; }
int omp_get_max_teams(void) { return settings()->teams ? settings()->teams : 1; }

int omp_get_teams_thread_limit(void)
{
    return settings()->teams_thread_limit ? settings()->teams_thread_limit : omp_get_thread_limit();
}

void omp_set_num_teams(int count)
{
    if (count > 0)
        settings()->teams = count;
}

void omp_set_teams_thread_limit(int limit)
{
    if (limit > 0)
        settings()->teams_thread_limit = limit;
}

int omp_in_final(void) { return this_task()->final; }
int omp_in_explicit_task(void) { return this_task()->depth > 0; }
int omp_get_max_task_priority(void) { return settings()->max_priority; }

double omp_get_wtime(void)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (double)now.tv_sec + (double)now.tv_nsec * 1e-9;
}

double omp_get_wtick(void) { return 1e-9; }
