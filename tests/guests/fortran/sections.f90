! Assignments between sections of random shapes and strides, which may overlap, and copies of arguments.
program sections
  implicit none
  integer(2) :: short(9, 8, 7)
  real :: single(9, 8, 7)
  real(8) :: double(9, 8, 7)
  complex(8) :: pair(9, 8, 7)
  character(3) :: text(9, 8, 7)
  real(8), allocatable :: copy(:, :, :)
  integer :: state = 1, trial, i, d, n, a(3, 3), b(3, 3)
  integer(8) :: hash = 0

  do trial = 1, 2000
    short = reshape([(int(i, 2), i=1, size(short))], shape(short))
    single = short
    double = short
    pair = cmplx(short, -short, 8)
    write (text, '(i3)') short
    do d = 1, 3
      n = next(5)
      a(:, d) = triplet(n, size(short, d))
      b(:, d) = triplet(n, size(short, d))
    end do
    short(a(1, 1):a(2, 1):a(3, 1), a(1, 2):a(2, 2):a(3, 2), a(1, 3):a(2, 3):a(3, 3)) = &
      short(b(1, 1):b(2, 1):b(3, 1), b(1, 2):b(2, 2):b(3, 2), b(1, 3):b(2, 3):b(3, 3))
    single(a(1, 1):a(2, 1):a(3, 1), :, 2) = single(b(1, 1):b(2, 1):b(3, 1), 8:1:-1, mod(trial, 2) + 1)
    pair(:, a(1, 2):a(2, 2):a(3, 2), :) = pair(:, b(1, 2):b(2, 2):b(3, 2), :)
    text(3, :, a(1, 3):a(2, 3):a(3, 3)) = text(3, :, b(1, 3):b(2, 3):b(3, 3))
    text(a(1, 1):a(2, 1):a(3, 1), 1, :) = text(1, 1, 1)
    copy = double(b(1, 1):b(2, 1):b(3, 1), b(1, 2):b(2, 2):b(3, 2), b(1, 3):b(2, 3):b(3, 3))
    double(a(1, 1):a(2, 1):a(3, 1), a(1, 2):a(2, 2):a(3, 2), a(1, 3):a(2, 3):a(3, 3)) = copy
    call number(double(b(1, 1):b(2, 1):b(3, 1), b(1, 2):b(2, 2):b(3, 2), b(1, 3):b(2, 3):b(3, 3)), size(copy))
    call mix(transfer(short, [0]))
    call mix(transfer(single, [0]))
    call mix(transfer(double, [0]))
    call mix(transfer(pair, [0]))
    call mix(transfer(text, [0]))
    if (mod(trial, 500) == 0) print '(i0)', hash
  end do
contains
  integer function next(limit)
    integer, intent(in) :: limit
    state = mod(state*75 + 74, 65537)
    next = mod(state, limit)
  end function
  function triplet(count, extent)
    integer, intent(in) :: count, extent
    integer :: triplet(3), stride, first
    stride = 1 + next(2)
    first = 1 + next(extent - max(count - 1, 0)*stride)
    triplet = [first, first + (count - 1)*stride, stride]
    if (next(3) + merge(0, 1, count > 0) == 0) triplet = [triplet(2), first, -stride]
  end function
  subroutine number(x, count)
    integer :: count, k
    real(8) :: x(count)
    x = x + [(1000*k, k=1, count)]
  end subroutine
  subroutine mix(words)
    integer, intent(in) :: words(:)
    integer :: k
    do k = 1, size(words)
      hash = modulo(hash*31 + words(k), 1000000007_8)
    end do
  end subroutine
end program
