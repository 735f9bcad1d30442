! The OpenMP constructs that the driver repairs, beyond those that the generator in ../fortran_openmp covers.
module repairs
  use omp_lib
  implicit none
  character(*), parameter :: row = '(a, *(1x, i0))'
  integer :: own
  !$omp threadprivate(own)
contains
  ! The body is so long that the sum is still in memory when the vectorizer runs.
  subroutine long_simd_reduction(n, fallback, a, b, c)
    integer :: n, i, j
    real(8), dimension(-1:n + 2, -1:n + 2) :: a, b, c
    real(8) :: fallback, total, x, y, z
    total = 0
    !$omp parallel do private(x, y, z) reduction(+:total)
    do j = 1, n
      !$omp simd private(x, y, z) reduction(+:total)
      do i = 1, n
        x = a(i - 2, j) + a(i - 1, j) + a(i + 1, j) + a(i + 2, j) + a(i, j - 2) + a(i, j - 1) + a(i, j + 1) + a(i, j + 2)
        y = b(i - 2, j) + b(i - 1, j) + b(i + 1, j) + b(i + 2, j) + b(i, j - 2) + b(i, j - 1) + b(i, j + 1) + b(i, j + 2)
        z = c(i - 2, j) + c(i - 1, j) + c(i + 1, j) + c(i + 2, j) + c(i, j - 2) + c(i, j - 1) + c(i, j + 1) + c(i, j + 2)
        x = x + a(i - 1, j - 1) + a(i - 1, j + 1) + a(i + 1, j - 1) + a(i + 1, j + 1) - 11*a(i, j)
        y = y + b(i - 1, j - 1) + b(i - 1, j + 1) + b(i + 1, j - 1) + b(i + 1, j + 1) - 11*b(i, j)
        z = z + c(i - 1, j - 1) + c(i - 1, j + 1) + c(i + 1, j - 1) + c(i + 1, j + 1) - 11*c(i, j)
        if (x + y + z > 0) then
          x = 3/(x + y + z)
        else
          x = fallback
        end if
        total = total + x
      end do
    end do
    print row, 'simd', nint(total)
  end subroutine

  integer function twice(i)
    !$omp declare simd(twice)
    integer, intent(in) :: i
    twice = 2*i
  end function

  subroutine loops(n)
    integer :: n, i, j, total, last, a(0:n, 0:n), limit
    integer(8) :: threads
    total = 0
    threads = 2
    ! gfortran 12 collapses only rectangular loops.
#ifdef __flang__
    !$omp parallel do collapse(2) reduction(+:total) num_threads(threads)
#endif
    do i = 1, n
      do j = i, n
        total = total + twice(j)
      end do
    end do
    a = 1
    !$omp parallel do ordered(2)
    do i = 1, n
      do j = 1, n
        !$omp ordered depend(sink: i - 1, j) depend(sink: i, j - 1)
        a(i, j) = a(i - 1, j) + a(i, j - 1)
        !$omp ordered depend(source)
      end do
    end do
    limit = n
    !$omp parallel do lastprivate(last) firstprivate(limit) order(concurrent)
    do i = 1, limit
      last = i
    end do
    !$omp simd
    do i = 1, n
      !$omp ordered simd
      total = mod(3*total + i, 1000)
      !$omp end ordered
    end do
    print row, 'loops', total, a(n, n), last, i
    !$omp teams distribute parallel do simd num_teams(3) dist_schedule(static, 2) firstprivate(last)
    do i = 1, n
      a(i, 1) = last + i
    end do
    !$omp teams distribute num_teams(3) dist_schedule(static, 2)
    do i = 1, n
      a(i, 2) = omp_get_team_num()
    end do
    !$omp target teams distribute parallel do map(tofrom: a, total) reduction(+:total) firstprivate(last)
    do i = 1, n
      a(i, 3) = last - i
      total = total + i
    end do
    print row, 'teams', a(1:, 1:3), total
  end subroutine

  subroutine final_values(n)
    integer, parameter :: two = 2
    integer :: n, i, j, last, a(n, n)
    !$omp parallel do collapse(2) lastprivate(i, j, last) schedule(dynamic, 2)
    do i = n, 1, -3
      do j = 2, n, 2
        last = 10*i + j
      end do
    end do
    print row, 'collapsed lastprivate', i, j, last
    !$omp teams distribute simd num_teams(2)
    do i = 2, n, 3
      a(i, 1) = i
    end do
    !$omp teams num_teams(2)
    !$omp distribute simd
    do j = n, 2, -2
      a(j, 1) = j
    end do
    !$omp end teams
    print row, 'distribute simd', i, j
    !$omp target teams distribute parallel do simd collapse(two)
    do i = 1, n - 1
      do j = 1, 4
        a(i, j) = i
      end do
    end do
    print row, 'combined target', i, j
    !$omp target map(i)
    !$omp teams distribute simd
    do i = 1, 3
      a(i, 1) = i
    end do
    !$omp end target
    print row, 'separate target', i
    !$omp parallel loop collapse(two)
    do i = 1, 5
      do j = 1, 6
        a(i, j) = j
      end do
    end do
    print row, 'loop', i, j
    !$omp taskloop simd collapse(two)
    do i = 1, n
      do j = 1, 2
        a(i, j) = j
      end do
    end do
    print row, 'taskloop simd', i, j
    block
      type bound
        integer :: i = 3
      end type
      type(bound) :: upper
      !$omp taskloop simd
      do i = 1, upper%i
        a(i, 1) = 1
      end do
      !$omp taskloop simd
      do j = 1, merge(3, 1, n > 0), 2
        a(1, j) = j
      end do
    end block
    print row, 'bounds', i, j
    !$omp parallel do simd collapse(two)
    do i = 1, 2
      do j = 1, n
        a(i, j) = j
      end do
    end do
    print row, 'do simd', i, j
  end subroutine

  subroutine fill_later(n, explicit, assumed, value)
    integer :: n, explicit(n), assumed(0:), value
    !$omp task shared(explicit, assumed)
    explicit = value
    assumed = value
    assumed(0) = -value
    !$omp end task
    ! With gfortran 12, a task that outlives this call may read its stack frame.
#ifndef __flang__
    !$omp taskwait
#endif
  end subroutine

  recursive subroutine count_nodes(depth, total)
    integer :: depth, total, i
    do i = 1, merge(2, 0, depth > 0)
      !$omp task in_reduction(+:total)
      total = total + 1
      call count_nodes(depth - 1, total)
      !$omp end task
    end do
  end subroutine

  subroutine tasks
    integer :: i, wrong, a(3, 20), b(3, 20), chain(0:2), total, done
    integer(omp_event_handle_kind) :: event
    wrong = 0
    chain = 0
    total = 0
    !$omp parallel
    own = omp_get_thread_num()
    !$omp barrier
    do i = 1, 200
      !$omp task
      if (own /= omp_get_thread_num()) wrong = 1
      !$omp end task
    end do
    call extend(chain(own))
    !$omp single
    do i = 1, 20
      call fill_later(3, a(:, i), b(:, i), i)
    end do
    !$omp taskgroup task_reduction(+:total)
    call count_nodes(5, total)
    !$omp end taskgroup
    !$omp task detach(event) depend(out: done)
    done = 1
    call omp_fulfill_event(event)
    !$omp end task
    !$omp taskwait depend(in: done)
    total = total + done
    !$omp taskwait
    !$omp taskloop simd num_tasks(4)
    do i = 1, 20
      block
        integer :: scratch(3)
        scratch = a(:, i) + twice(i + 1)
        a(:, i) = scratch
      end block
    end do
    !$omp end single
    !$omp end parallel
    print row, 'tasks', wrong, chain, sum(a), sum(b), total
  end subroutine

  subroutine extend(link)
    integer :: link, i
    do i = 1, 100
      !$omp task depend(inout: link) shared(link)
      link = mod(3*link + i, 1001)
      !$omp end task
    end do
  end subroutine

  subroutine atomics
    integer :: i, old, tickets, total
    integer(1) :: small
    real :: x
    complex(8), save :: z, copy
    logical :: flag
    tickets = 0; total = 0; small = 0; x = 0; z = 0; flag = .false.
    !$omp parallel do private(old) reduction(+:total)
    do i = 1, 100
      !$omp atomic capture
      old = tickets
      tickets = tickets + 1
      !$omp end atomic
      total = total + old
      !$omp atomic seq_cst
      small = small + 1
      !$omp atomic hint(omp_sync_hint_contended)
      x = x + 0.25d0 + 0.25d0
      !$omp atomic
      z = z + (1, 2)
      !$omp atomic write
      flag = .true.
      !$omp flush acq_rel
    end do
    !$omp atomic read
    copy = z
    !$omp atomic write
    z = 2*copy
    !$omp atomic
    tickets = 7 - tickets
    !$omp target
    tickets = 0
    !$omp end target
    print row, 'atomics', total, tickets, small, int(x), int(z%re), int(z%im), merge(1, 0, flag)
  end subroutine

  subroutine allocators
    use iso_c_binding
    integer(omp_allocator_handle_kind) :: allocator
    type(c_ptr) :: memory
    allocator = omp_init_allocator(omp_default_mem_space, 1, [omp_alloctrait(omp_atk_alignment, 256)])
    memory = omp_alloc(10_c_size_t, allocator)
    print row, 'allocators', mod(transfer(memory, 0_c_intptr_t), 256_c_intptr_t), openmp_version
    call omp_free(memory, allocator)
    call omp_destroy_allocator(allocator)
  end subroutine
end module

program main
  use repairs
  real(8) :: grid(-1:66, -1:66)
  call omp_set_num_threads(3_8)
  grid = 1
  call long_simd_reduction(64, 0d0, grid, grid, grid)
  call loops(9)
  call final_values(9)
  call tasks
  call atomics
  call allocators
  call fixed_form
  print row, 'a rewritten source keeps its \n'
end program
