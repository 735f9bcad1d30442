! OpenMP's constructs and library routines.
module counters
  implicit none
  integer :: own = 5
  real(8) :: history(100)
  !$omp threadprivate(own, history)
contains
  recursive integer function fibonacci(n) result(f)
    integer, intent(in) :: n
    integer :: a, b
    f = n
    if (n < 2) return
    !$omp task shared(a) firstprivate(n)
    a = fibonacci(n - 1)
    !$omp end task
    b = fibonacci(n - 2)
    !$omp taskwait
    f = a + b
  end function
  real(8) function apply(f)
    real(8), external :: f
    apply = f()
  end function
  real(8) function through_closure(i)
    integer, intent(in) :: i
    real(8) :: scratch(i)
    scratch = 1
    through_closure = apply(total)
  contains
    real(8) function total()
      total = sum(scratch)
    end function
  end function
end module

subroutine with_header(threads)
  implicit none
  include 'omp_lib.h'
  integer :: threads
  threads = omp_get_max_threads()
end subroutine

program openmp
  use counters
  !$ use omp_lib
  implicit none
  integer, parameter :: n = 1000
  integer :: i, j, last, total, threads, order(8), position, bins(4), chunk, slot, shared_block
  integer(8) :: k, wide
  integer(omp_lock_kind) :: lock
  integer(omp_nest_lock_kind) :: nested
  integer(omp_sched_kind) :: schedule
  real(8) :: x(n), grid(20, 30), sum, top
  real(8), allocatable :: work(:)
  complex(8) :: z
  logical :: ok
  character(12) :: lines(n)
  common /block/ shared_block
  !$omp threadprivate(/block/)

  call omp_set_num_threads(4)
  call with_header(threads)
  print '(i0,l2)', threads, omp_in_parallel()
  sum = 0
  top = 0
  z = 0
  ok = .true.
  bins = 0
  !$omp parallel do reduction(+:sum,z,bins) reduction(max:top) reduction(.and.:ok) lastprivate(last)
  do i = 1, n
    x(i) = through_closure(i)
    sum = sum + x(i)
    top = max(top, x(i))
    z = z + cmplx(i, -i, 8)
    bins(mod(i, 4) + 1) = bins(mod(i, 4) + 1) + 1
    ok = ok .and. omp_in_parallel()
    write (lines(i), '(i0)') i
    last = i
  end do
  print '(4f10.1,l2,5i5,1x,a)', sum, top, z, ok, bins, last, trim(lines(777))

  total = 0
  wide = 0
  sum = 0
  position = 0
  own = 7
  shared_block = 2
  allocate (work(3))
  work = 1
  call omp_init_lock(lock)
  call omp_init_nest_lock(nested)
  call omp_set_schedule(omp_sched_guided, 3)
  !$omp parallel copyin(own, /block/) firstprivate(work) private(slot) num_threads(3)
  own = own + omp_get_thread_num()
  history = own
  work = work + own
  !$omp barrier
  !$omp critical
  total = total + int(history(100) + work(2)) + shared_block
  !$omp end critical
  !$omp do collapse(2) schedule(dynamic, 7)
  do j = 1, 30
    do i = 1, 20
      grid(i, j) = i*j
      !$omp atomic
      sum = sum + 0.5d0
    end do
  end do
  !$omp do schedule(runtime)
  do k = 5000000000_8, 5000000099_8
    !$omp atomic
    wide = wide + k
  end do
  !$omp do ordered schedule(static, 1)
  do i = 1, 8
    !$omp ordered
    position = position + 1
    order(position) = i
    !$omp end ordered
  end do
  !$omp single
  slot = 11
  threads = omp_get_num_threads()
  last = fibonacci(12)
  !$omp end single copyprivate(slot)
  call omp_set_lock(lock)
  total = total + slot
  call omp_unset_lock(lock)
  call omp_set_nest_lock(nested)
  if (omp_test_nest_lock(nested) /= 2) print '(a)', 'wrong depth'
  call omp_unset_nest_lock(nested)
  call omp_unset_nest_lock(nested)
  !$omp sections
  !$omp section
  x(1) = -1
  !$omp section
  x(2) = -2
  !$omp end sections
  !$omp master
  x(3) = -3
  !$omp end master
  !$omp critical(output)
  print '(a)', 'a thread'
  !$omp end critical(output)
  !$omp end parallel
  call omp_destroy_lock(lock)
  call omp_destroy_nest_lock(nested)
  call omp_get_schedule(schedule, chunk)
  print '(*(i0,1x))', total, int(sum), wide, order, threads, last, own, int(x(:3)), int(grid(20, 30)), schedule, chunk
  !$omp parallel workshare
  x = 2
  !$omp end parallel workshare
  !$omp parallel do simd if(n < 10)
  do i = 1, n
    x(i) = x(i)*i
  end do
  print '(f7.1,l2)', x(n), omp_get_wtime() > 0
end program
