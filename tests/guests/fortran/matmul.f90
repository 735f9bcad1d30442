! Prints checksums of matrix products with all kinds of operands, and solves a system with LAPACK.
program products
  implicit none
  type pair
    complex :: value
    integer :: other
  end type
  real(8), allocatable, target :: a(:, :), b(:, :), c(:, :)
  real(8), pointer :: view(:, :)
  real :: fixed(0:19, 20), small(3, 3)
  complex(8) :: z(20, 20)
  complex(8), external :: zdotc
  complex, external :: cdotu
  type(pair) :: pairs(20, 20)
  integer :: i, pivots(140), info

  a = reshape([(mod(i * 7, 11) - 5, i = 1, 260 * 140)], [260, 140])
  b = reshape([(mod(i * i, 13) - 6, i = 1, 140 * 30)], [140, 30])
  fixed = a(:20, :20)
  small = a(:3, :3)
  z = cmplx(a(:20, :20), b(:20, :20), 8)
  pairs%value = z
  view => a(260:1:-3, :)
  call show(matmul(a, b))
  call show(matmul(view, b + 1))
  call show(matmul(a(::5, :), b(:, ::2)))
  call show(matmul(matmul(transpose(a), a), b))
  call show(matmul(a(:, :size(a) - size(a)), b(:size(a) - size(a), :)))
  call show(matmul(a(:, :20), fixed))
  call show(dble(matmul(small, small)))
  call show(aimag(matmul(conjg(z), z)))
  call show(dble(matmul(pairs%value, pairs%value)))
  fixed = matmul(fixed, transpose(fixed))
  fixed = matmul(fixed, fixed)
  call show(dble(fixed))
  c = a(:140, :)
  c(:, :) = matmul(c, c)
  where (c > 0) c = matmul(a(:140, :), a(2:141, :))
  forall (i = 1:2) c(i, i) = sum(matmul(a(i:, :), b))
  call show(c)
  !$omp parallel do
  do i = 0, 1
    c(:, 30 * i + 1:30 * i + 30) = matmul(a(i + 1:i + 140, :), b)
  end do
  z = matmul(z, z)
  call show(c)

  call dgemm('Transpose', 'No', 140, 140, 260, 1d0, a, 260, a, 260, 0d0, c, 140)
  forall (i = 1:140) c(i, i) = c(i, i) + 1
  call dgesv(140, 30, c, 140, pivots, b, 140, info)
  print '(i0, es14.5, 4f14.1)', info, norm2(b), zdotc(20, z, 1, z, 20), cdotu(20, cmplx(z), 1, cmplx(z), 2)
contains
  subroutine show(x)
    real(8), intent(in) :: x(:, :)
    integer :: k
    print '(3(i0, 1x))', shape(x), nint(sum(x * reshape([(k, k = 1, size(x))], shape(x))), 8)
  end subroutine
end program
