! Array expressions, transformational intrinsics, pointers, and arrays that exceed the stack.
program arrays
  use iso_fortran_env
  implicit none
  integer, target :: a(3, 4), v(6)
  integer, pointer :: p(:, :), s(:)
  integer, allocatable :: grown(:), moved(:)
  real(8) :: m(2, 3)
  logical :: mask(3, 4)
  character(3) :: words(3) = ['pea', 'fig', 'plu']
  character(:), allocatable :: texts(:)
  character(*), parameter :: ints = '(*(i0,1x))'
  integer :: i, j, status

  a = reshape([(i*i - 7*i, i=1, 12)], shape(a))
  m = reshape([(i/4d0, i=1, 6)], shape(m))
  mask = a > 0
  v = [4, 1, 6, 3, 2, 5]
  print ints, sum(a), sum(a, 1), sum(a, 2, mask), product(v), maxval(a, 2), minval(a, mask), count(mask, 1)
  print ints, maxloc(a), minloc(a, 1), findloc(a, -12), findloc(v, 6, back=.true.), maxloc(words), iall(v), iany(v), iparity(v)
  print ints, transpose(a), cshift(a, 1, 2), eoshift(a, [1, -1, 0], 9, 2), pack(a, mask), spread(v(:2), 1, 2)
  print ints, unpack(v, mask, 0), matmul(a, transpose(a)), matmul(v(:3), a), dot_product(v, v), merge(a, -a, mask)
  print '(*(f8.4))', matmul(transpose(m), m), norm2(m), norm2(m, 1)
  print '(*(l2))', any(mask), all(mask, 1), parity(mask(1, :))
  v(2:) = v(:5)
  v(v(3:5)) = v(:3)
  where (mask)
    a = a/2
  elsewhere (a < -10)
    a = 0
  end where
  forall (i=1:3, j=1:3, i /= j) a(i, j) = a(j, i)
  forall (i=1:3)
    where (a(i, :i) < 0) a(i, :i) = -a(4 - i, :i)
  end forall
  do concurrent(i=1:6)
    v(i) = v(i) + i
  end do
  print ints, v, a
  p(0:, -1:) => a(3:1:-1, ::2)
  print ints, lbound(p), ubound(p), p
  p(1:2, 1:3) => v
  s => a(2, :)
  call contiguous_copy(s, size(s))
  print ints, p(2, :), a(2, :), storage_size(m), sizeof(v)
  print '(*(l2))', is_contiguous(s), associated(s, a(2, :)), associated(s, a(1, :))
  allocate (grown(0))
  do i = 1, 5
    grown = [grown, (j, j=1, i)]
  end do
  call move_alloc(grown, moved)
  print ints, moved, transfer('abcdefgh', moved)
  texts = [character(5) :: words, 'apple']
  print '(*(a,"|"))', texts, maxval(words), adjustr(texts(2)), trim(texts(1))//repeat('ab', 2)
  print ints, index(texts, 'p'), scan(texts, 'lu', .true.), verify(texts, 'pe'), len_trim(texts)
  print ints, integer_kinds(i - 5:i - 2)
  allocate (moved(3), stat=status)
  print '(l1)', status /= 0
  call automatic(20000000)
  call fixed_size(3)
  do i = 1, 100000
    block
      real(8) :: scratch(1000 + mod(i, 2))
      scratch(i/100 + 1:i/100) = 0
      call contiguous_copy(v, 0)
    end block
  end do
contains
  subroutine contiguous_copy(x, n)
    integer :: n, x(n)
    x = x + 1
  end subroutine
  subroutine automatic(n)
    integer, intent(in) :: n
    real(8) :: work(n)
    work(::4096) = 1
    print '(f8.1)', sum(work(::4096))
  end subroutine
  subroutine fixed_size(n)
    integer, intent(in) :: n
    real(8) :: work(20000000)
    work(::4096) = n
    print '(f8.1)', sum(work(::4096))
  end subroutine
end program
