! OpenMP's modules.
module omp_lib
  implicit none
  include 'omp_lib.h'
end module

module omp_lib_kinds
  use omp_lib, only: &
    omp_integer_kind, omp_logical_kind, omp_lock_kind, omp_nest_lock_kind, &
    omp_sched_kind, omp_proc_bind_kind, omp_sync_hint_kind, omp_lock_hint_kind, &
    omp_sched_static, omp_sched_dynamic, omp_sched_guided, omp_sched_auto, &
    omp_proc_bind_false, omp_proc_bind_true, omp_proc_bind_primary, omp_proc_bind_master, &
    omp_proc_bind_close, omp_proc_bind_spread, omp_sync_hint_none, omp_sync_hint_uncontended, &
    omp_sync_hint_contended, omp_sync_hint_nonspeculative, omp_sync_hint_speculative, omp_lock_hint_none, &
    omp_lock_hint_uncontended, omp_lock_hint_contended, omp_lock_hint_nonspeculative, omp_lock_hint_speculative
end module
