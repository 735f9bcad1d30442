! OpenMP's modules. They add routines of OpenMP 4.5 and 5 to those of omp_lib.h.
module omp_lib_handles
  use, intrinsic :: iso_c_binding, only: c_intptr_t
  implicit none
  private :: c_intptr_t
  ! Flang stores 8 bytes in the event of a `detach` clause.
  integer(4), parameter :: omp_event_handle_kind = 8
  integer(4), parameter :: omp_allocator_handle_kind = c_intptr_t, omp_memspace_handle_kind = c_intptr_t, &
    omp_alloctrait_key_kind = 4, omp_alloctrait_val_kind = c_intptr_t, omp_pause_resource_kind = 4
  integer(4), parameter :: omp_pause_soft = 1, omp_pause_hard = 2
  integer(c_intptr_t), parameter :: omp_default_mem_space = 0, omp_large_cap_mem_space = 1, omp_const_mem_space = 2, &
    omp_high_bw_mem_space = 3, omp_low_lat_mem_space = 4
  integer(c_intptr_t), parameter :: omp_null_allocator = 0, omp_default_mem_alloc = 1, omp_large_cap_mem_alloc = 2, &
    omp_const_mem_alloc = 3, omp_high_bw_mem_alloc = 4, omp_low_lat_mem_alloc = 5, omp_cgroup_mem_alloc = 6, &
    omp_pteam_mem_alloc = 7, omp_thread_mem_alloc = 8
  integer(4), parameter :: omp_atk_sync_hint = 1, omp_atk_alignment = 2, omp_atk_access = 3, omp_atk_pool_size = 4, &
    omp_atk_fallback = 5, omp_atk_fb_data = 6, omp_atk_pinned = 7, omp_atk_partition = 8
  integer(c_intptr_t), parameter :: omp_atv_false = 0, omp_atv_true = 1, omp_atv_contended = 3, omp_atv_uncontended = 4, &
    omp_atv_serialized = 5, omp_atv_sequential = 5, omp_atv_private = 6, omp_atv_all = 7, omp_atv_thread = 8, &
    omp_atv_pteam = 9, omp_atv_cgroup = 10, omp_atv_default_mem_fb = 11, omp_atv_null_fb = 12, &
    omp_atv_abort_fb = 13, omp_atv_allocator_fb = 14, omp_atv_environment = 15, omp_atv_nearest = 16, &
    omp_atv_blocked = 17, omp_atv_interleaved = 18, omp_atv_default = -1
  type, bind(c) :: omp_alloctrait
    integer(omp_alloctrait_key_kind) :: key
    integer(omp_alloctrait_val_kind) :: value
  end type
end module

module omp_lib
  use, intrinsic :: iso_c_binding, only: c_int, c_ptr, c_size_t
  use omp_lib_handles
  implicit none
  private :: c_int, c_ptr, c_size_t
  include 'omp_lib.h'
  interface
    subroutine omp_fulfill_event(event)
      import
      integer(omp_event_handle_kind), intent(in) :: event
    end subroutine
    subroutine omp_display_env(verbose)
      logical(4), intent(in) :: verbose
    end subroutine
    logical(4) function omp_in_explicit_task()
    end function
    subroutine omp_get_place_proc_ids(place_num, ids) bind(c)
      import
      integer(c_int), value :: place_num
      integer(c_int), intent(out) :: ids(*)
    end subroutine
    subroutine omp_get_partition_place_nums(place_nums) bind(c)
      import
      integer(c_int), intent(out) :: place_nums(*)
    end subroutine
    integer(c_int) function omp_pause_resource(kind, device_num) bind(c)
      import
      integer(c_int), value :: kind, device_num
    end function
    integer(c_int) function omp_pause_resource_all(kind) bind(c)
      import
      integer(c_int), value :: kind
    end function
    integer(omp_allocator_handle_kind) function omp_init_allocator(memspace, ntraits, traits) bind(c)
      import
      integer(omp_memspace_handle_kind), value :: memspace
      integer(c_int), value :: ntraits
      type(omp_alloctrait), intent(in) :: traits(*)
    end function
    subroutine omp_destroy_allocator(allocator) bind(c)
      import
      integer(omp_allocator_handle_kind), value :: allocator
    end subroutine
    subroutine omp_set_default_allocator(allocator) bind(c)
      import
      integer(omp_allocator_handle_kind), value :: allocator
    end subroutine
    integer(omp_allocator_handle_kind) function omp_get_default_allocator() bind(c)
      import
    end function
    type(c_ptr) function omp_alloc(size, allocator) bind(c)
      import
      integer(c_size_t), value :: size
      integer(omp_allocator_handle_kind), value :: allocator
    end function
    type(c_ptr) function omp_aligned_alloc(alignment, size, allocator) bind(c)
      import
      integer(c_size_t), value :: alignment, size
      integer(omp_allocator_handle_kind), value :: allocator
    end function
    type(c_ptr) function omp_calloc(nmemb, size, allocator) bind(c)
      import
      integer(c_size_t), value :: nmemb, size
      integer(omp_allocator_handle_kind), value :: allocator
    end function
    type(c_ptr) function omp_aligned_calloc(alignment, nmemb, size, allocator) bind(c)
      import
      integer(c_size_t), value :: alignment, nmemb, size
      integer(omp_allocator_handle_kind), value :: allocator
    end function
    type(c_ptr) function omp_realloc(ptr, size, allocator, free_allocator) bind(c)
      import
      type(c_ptr), value :: ptr
      integer(c_size_t), value :: size
      integer(omp_allocator_handle_kind), value :: allocator, free_allocator
    end function
    subroutine omp_free(ptr, allocator) bind(c)
      import
      type(c_ptr), value :: ptr
      integer(omp_allocator_handle_kind), value :: allocator
    end subroutine
    type(c_ptr) function omp_target_alloc(size, device_num) bind(c)
      import
      integer(c_size_t), value :: size
      integer(c_int), value :: device_num
    end function
    subroutine omp_target_free(device_ptr, device_num) bind(c)
      import
      type(c_ptr), value :: device_ptr
      integer(c_int), value :: device_num
    end subroutine
    integer(c_int) function omp_target_is_present(ptr, device_num) bind(c)
      import
      type(c_ptr), value :: ptr
      integer(c_int), value :: device_num
    end function
    integer(c_int) function omp_target_memcpy(dst, src, length, dst_offset, src_offset, dst_device_num, &
        src_device_num) bind(c)
      import
      type(c_ptr), value :: dst, src
      integer(c_size_t), value :: length, dst_offset, src_offset
      integer(c_int), value :: dst_device_num, src_device_num
    end function
  end interface
end module

module omp_lib_kinds
  use omp_lib_handles
  use omp_lib, only: &
    omp_integer_kind, omp_logical_kind, omp_lock_kind, omp_nest_lock_kind, &
    omp_sched_kind, omp_proc_bind_kind, omp_sync_hint_kind, omp_lock_hint_kind, &
    omp_sched_static, omp_sched_dynamic, omp_sched_guided, omp_sched_auto, omp_sched_monotonic, &
    omp_proc_bind_false, omp_proc_bind_true, omp_proc_bind_primary, omp_proc_bind_master, &
    omp_proc_bind_close, omp_proc_bind_spread, omp_sync_hint_none, omp_sync_hint_uncontended, &
    omp_sync_hint_contended, omp_sync_hint_nonspeculative, omp_sync_hint_speculative, omp_lock_hint_none, &
    omp_lock_hint_uncontended, omp_lock_hint_contended, omp_lock_hint_nonspeculative, omp_lock_hint_speculative
end module
