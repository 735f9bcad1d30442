// OpenMP's library for one thread, as a compiler has it that passes its pragmas over.
#include <omp.h>

#define CONSTANT(name, value) int name(void) { return value; }

CONSTANT(omp_get_num_threads, 1)
CONSTANT(omp_get_max_threads, 1)
CONSTANT(omp_get_thread_num, 0)
CONSTANT(omp_get_num_procs, 1)
CONSTANT(omp_in_parallel, 0)
CONSTANT(omp_get_dynamic, 0)
CONSTANT(omp_get_nested, 0)
CONSTANT(omp_get_cancellation, 0)
CONSTANT(omp_get_thread_limit, 1)
CONSTANT(omp_get_max_active_levels, 0)
CONSTANT(omp_get_level, 0)
CONSTANT(omp_get_active_level, 0)
CONSTANT(omp_in_final, 1)
CONSTANT(omp_get_num_places, 0)
CONSTANT(omp_get_place_num, -1)
CONSTANT(omp_get_default_device, 0)
CONSTANT(omp_get_num_devices, 0)
CONSTANT(omp_get_initial_device, 0)
CONSTANT(omp_is_initial_device, 1)
CONSTANT(omp_get_num_teams, 1)
CONSTANT(omp_get_team_num, 0)

omp_proc_bind_t omp_get_proc_bind(void) { return omp_proc_bind_false; }

void omp_set_num_threads(int count) { (void)count; }
void omp_set_dynamic(int dynamic) { (void)dynamic; }
void omp_set_nested(int nested) { (void)nested; }
void omp_set_max_active_levels(int levels) { (void)levels; }
void omp_set_default_device(int device) { (void)device; }
void omp_set_schedule(omp_sched_t kind, int chunk) { (void)kind, (void)chunk; }
void omp_get_schedule(omp_sched_t *kind, int *chunk)
{
    *kind = omp_sched_static;
    *chunk = 0;
}
int omp_get_ancestor_thread_num(int level) { return level == 0 ? 0 : -1; }
int omp_get_team_size(int level) { return level == 0 ? 1 : -1; }

double omp_get_wtime(void)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (double)now.tv_sec + (double)now.tv_nsec * 1e-9;
}
double omp_get_wtick(void) { return 1e-9; }

void omp_init_lock(omp_lock_t *lock) { lock->held = 0; }
void omp_destroy_lock(omp_lock_t *lock) { (void)lock; }
void omp_set_lock(omp_lock_t *lock) { lock->held = 1; }
void omp_unset_lock(omp_lock_t *lock) { lock->held = 0; }
int omp_test_lock(omp_lock_t *lock)
{
    int free = !lock->held;
    lock->held = 1;
    return free;
}
void omp_init_nest_lock(omp_nest_lock_t *lock) { lock->held = 0; }
void omp_destroy_nest_lock(omp_nest_lock_t *lock) { (void)lock; }
void omp_set_nest_lock(omp_nest_lock_t *lock) { lock->held += 1; }
void omp_unset_nest_lock(omp_nest_lock_t *lock) { lock->held -= 1; }
int omp_test_nest_lock(omp_nest_lock_t *lock) { return lock->held += 1; }
