// OpenMP's library routines under their Fortran names. The build compiles each function separately.
#include <omp.h>

// A nestable lock is larger than a Fortran integer, which therefore holds its address.
typedef union {
    omp_nest_lock_t *lock;
    int64_t integer;
} nest_lock;

void *_FortranFaasmAllocate(uint64_t size);

#ifdef DEFINE_omp_get_num_threads
int omp_get_num_threads_(void) { return omp_get_num_threads(); }
#endif

#ifdef DEFINE_omp_get_max_threads
int omp_get_max_threads_(void) { return omp_get_max_threads(); }
#endif

#ifdef DEFINE_omp_get_thread_num
int omp_get_thread_num_(void) { return omp_get_thread_num(); }
#endif

#ifdef DEFINE_omp_get_num_procs
int omp_get_num_procs_(void) { return omp_get_num_procs(); }
#endif

#ifdef DEFINE_omp_get_thread_limit
int omp_get_thread_limit_(void) { return omp_get_thread_limit(); }
#endif

#ifdef DEFINE_omp_get_supported_active_levels
int omp_get_supported_active_levels_(void) { return omp_get_supported_active_levels(); }
#endif

#ifdef DEFINE_omp_get_max_active_levels
int omp_get_max_active_levels_(void) { return omp_get_max_active_levels(); }
#endif

#ifdef DEFINE_omp_get_level
int omp_get_level_(void) { return omp_get_level(); }
#endif

#ifdef DEFINE_omp_get_active_level
int omp_get_active_level_(void) { return omp_get_active_level(); }
#endif

#ifdef DEFINE_omp_get_num_teams
int omp_get_num_teams_(void) { return omp_get_num_teams(); }
#endif

#ifdef DEFINE_omp_get_team_num
int omp_get_team_num_(void) { return omp_get_team_num(); }
#endif

#ifdef DEFINE_omp_get_max_teams
int omp_get_max_teams_(void) { return omp_get_max_teams(); }
#endif

#ifdef DEFINE_omp_get_teams_thread_limit
int omp_get_teams_thread_limit_(void) { return omp_get_teams_thread_limit(); }
#endif

#ifdef DEFINE_omp_get_proc_bind
int omp_get_proc_bind_(void) { return omp_get_proc_bind(); }
#endif

#ifdef DEFINE_omp_get_num_places
int omp_get_num_places_(void) { return omp_get_num_places(); }
#endif

#ifdef DEFINE_omp_get_place_num
int omp_get_place_num_(void) { return omp_get_place_num(); }
#endif

#ifdef DEFINE_omp_get_partition_num_places
int omp_get_partition_num_places_(void) { return omp_get_partition_num_places(); }
#endif

#ifdef DEFINE_omp_get_max_task_priority
int omp_get_max_task_priority_(void) { return omp_get_max_task_priority(); }
#endif

#ifdef DEFINE_omp_get_default_device
int omp_get_default_device_(void) { return omp_get_default_device(); }
#endif

#ifdef DEFINE_omp_get_num_devices
int omp_get_num_devices_(void) { return omp_get_num_devices(); }
#endif

#ifdef DEFINE_omp_get_device_num
int omp_get_device_num_(void) { return omp_get_device_num(); }
#endif

#ifdef DEFINE_omp_get_initial_device
int omp_get_initial_device_(void) { return omp_get_initial_device(); }
#endif

#ifdef DEFINE_omp_in_parallel
int omp_in_parallel_(void) { return omp_in_parallel() != 0; }
#endif

#ifdef DEFINE_omp_in_final
int omp_in_final_(void) { return omp_in_final() != 0; }
#endif

#ifdef DEFINE_omp_get_dynamic
int omp_get_dynamic_(void) { return omp_get_dynamic() != 0; }
#endif

#ifdef DEFINE_omp_get_nested
int omp_get_nested_(void) { return omp_get_nested() != 0; }
#endif

#ifdef DEFINE_omp_get_cancellation
int omp_get_cancellation_(void) { return omp_get_cancellation() != 0; }
#endif

#ifdef DEFINE_omp_is_initial_device
int omp_is_initial_device_(void) { return omp_is_initial_device() != 0; }
#endif

#ifdef DEFINE_omp_get_wtime
double omp_get_wtime_(void) { return omp_get_wtime(); }
#endif

#ifdef DEFINE_omp_get_wtick
double omp_get_wtick_(void) { return omp_get_wtick(); }
#endif

#ifdef DEFINE_omp_get_ancestor_thread_num
int omp_get_ancestor_thread_num_(const int *n) { return omp_get_ancestor_thread_num(*n); }
#endif

#ifdef DEFINE_omp_get_team_size
int omp_get_team_size_(const int *n) { return omp_get_team_size(*n); }
#endif

#ifdef DEFINE_omp_get_place_num_procs
int omp_get_place_num_procs_(const int *n) { return omp_get_place_num_procs(*n); }
#endif

#ifdef DEFINE_omp_set_num_threads
void omp_set_num_threads_(const int *value) { omp_set_num_threads(*value); }
#endif

#ifdef DEFINE_omp_set_max_active_levels
void omp_set_max_active_levels_(const int *value) { omp_set_max_active_levels(*value); }
#endif

#ifdef DEFINE_omp_set_num_teams
void omp_set_num_teams_(const int *value) { omp_set_num_teams(*value); }
#endif

#ifdef DEFINE_omp_set_teams_thread_limit
void omp_set_teams_thread_limit_(const int *value) { omp_set_teams_thread_limit(*value); }
#endif

#ifdef DEFINE_omp_set_default_device
void omp_set_default_device_(const int *value) { omp_set_default_device(*value); }
#endif

#ifdef DEFINE_omp_set_dynamic
void omp_set_dynamic_(const int *value) { omp_set_dynamic(*value); }
#endif

#ifdef DEFINE_omp_set_nested
void omp_set_nested_(const int *value) { omp_set_nested(*value); }
#endif

#ifdef DEFINE_omp_set_schedule
void omp_set_schedule_(const omp_sched_t *kind, const int *chunk) { omp_set_schedule(*kind, *chunk); }
#endif

#ifdef DEFINE_omp_get_schedule
void omp_get_schedule_(omp_sched_t *kind, int *chunk) { omp_get_schedule(kind, chunk); }
#endif

#ifdef DEFINE_omp_init_lock
void omp_init_lock_(omp_lock_t *lock) { omp_init_lock(lock); }
#endif

#ifdef DEFINE_omp_init_lock_with_hint
void omp_init_lock_(omp_lock_t *lock);
void omp_init_lock_with_hint_(omp_lock_t *lock, __attribute__((unused)) const int *hint) { omp_init_lock_(lock); }
#endif

#ifdef DEFINE_omp_init_nest_lock
void omp_init_nest_lock_(nest_lock *lock) { omp_init_nest_lock(lock->lock = _FortranFaasmAllocate(sizeof *lock->lock)); }
#endif

#ifdef DEFINE_omp_init_nest_lock_with_hint
void omp_init_nest_lock_(nest_lock *lock);
void omp_init_nest_lock_with_hint_(nest_lock *lock, __attribute__((unused)) const int *hint) { omp_init_nest_lock_(lock); }
#endif

#ifdef DEFINE_omp_destroy_lock
void omp_destroy_lock_(omp_lock_t *lock) { omp_destroy_lock(lock); }
#endif

#ifdef DEFINE_omp_destroy_nest_lock
void omp_destroy_nest_lock_(nest_lock *lock)
{
    omp_destroy_nest_lock(lock->lock);
    free(lock->lock);
}
#endif

#ifdef DEFINE_omp_set_lock
void omp_set_lock_(omp_lock_t *lock) { omp_set_lock(lock); }
#endif

#ifdef DEFINE_omp_set_nest_lock
void omp_set_nest_lock_(nest_lock *lock) { omp_set_nest_lock(lock->lock); }
#endif

#ifdef DEFINE_omp_unset_lock
void omp_unset_lock_(omp_lock_t *lock) { omp_unset_lock(lock); }
#endif

#ifdef DEFINE_omp_unset_nest_lock
void omp_unset_nest_lock_(nest_lock *lock) { omp_unset_nest_lock(lock->lock); }
#endif

#ifdef DEFINE_omp_test_lock
int omp_test_lock_(omp_lock_t *lock) { return omp_test_lock(lock) != 0; }
#endif

#ifdef DEFINE_omp_test_nest_lock
int omp_test_nest_lock_(nest_lock *lock) { return omp_test_nest_lock(lock->lock); }
#endif

#ifdef DEFINE_omp_fulfill_event
void omp_fulfill_event_(const int64_t *event) { omp_fulfill_event((omp_event_handle_t)*event); }
#endif

#ifdef DEFINE_omp_display_env
void omp_display_env_(const int *verbose) { omp_display_env(*verbose); }
#endif

#ifdef DEFINE_omp_in_explicit_task
int omp_in_explicit_task_(void) { return omp_in_explicit_task() != 0; }
#endif

// The rest are entry points that flang uses and clang does not.
#ifdef DEFINE_fork_call_if
typedef void (*region)(int32_t *thread, int32_t *number, ...);
void __kmpc_fork_call(const void *place, int32_t count, region body, ...);
int32_t __kmpc_global_thread_num(const void *place);
void __kmpc_push_num_threads(const void *place, int32_t thread, int32_t threads);

void __kmpc_fork_call_if(const void *place, int32_t count, region body, int32_t is_parallel, void *variables)
{
    if (!is_parallel)
        __kmpc_push_num_threads(place, __kmpc_global_thread_num(place), 1);
    __kmpc_fork_call(place, count, body, variables);
}
#endif

#ifdef DEFINE_wait_deps
void __kmpc_omp_taskwait_deps_51(const void *place, int32_t thread, int32_t count, void *items, int32_t more_count,
                                 void *more_items, int32_t nowait);

void __kmpc_omp_wait_deps(const void *place, int32_t thread, int32_t count, void *items, int32_t more_count,
                          void *more_items)
{
    __kmpc_omp_taskwait_deps_51(place, thread, count, items, more_count, more_items, 0);
}
#endif

#ifdef DEFINE_push_num_teams
void __kmpc_push_num_teams(const void *place, int32_t thread, int32_t teams, int32_t limit);

void __kmpc_push_num_teams_51(const void *place, int32_t thread, __attribute__((unused)) int32_t least, int32_t most,
                              int32_t limit)
{
    __kmpc_push_num_teams(place, thread, most, limit);
}
#endif
