! The kernels of `scripts/bench fortran`. Prints the name, the median seconds and a checksum of each.
module kernels
  implicit none
  type :: particle
    real(8) :: position(3), velocity(3), mass
  end type
contains
  ! Fortran 77: explicit shapes and loops.
  subroutine multiply(n, a, b, c)
    integer, intent(in) :: n
    real(8), intent(in) :: a(n, n), b(n, n)
    real(8), intent(inout) :: c(n, n)
    integer :: i, j, k
    do j = 1, n
      do k = 1, n
        do i = 1, n
          c(i, j) = c(i, j) + a(i, k)*b(k, j)
        end do
      end do
    end do
  end subroutine

  subroutine smooth(u, v)
    real(8), intent(in) :: u(:, :, :)
    real(8), intent(inout) :: v(:, :, :)
    integer :: i, j, k
    do k = 2, size(u, 3) - 1
      do j = 2, size(u, 2) - 1
        do i = 2, size(u, 1) - 1
          v(i, j, k) = (u(i - 1, j, k) + u(i + 1, j, k) + u(i, j - 1, k) + u(i, j + 1, k) + u(i, j, k - 1) + u(i, j, k + 1))/6
        end do
      end do
    end do
  end subroutine

  subroutine sparse_product(n, starts, columns, values, x, y)
    integer, intent(in) :: n, starts(n + 1), columns(*)
    real(8), intent(in) :: values(*), x(n)
    real(8), intent(out) :: y(n)
    real(8) :: total
    integer :: i, k
    do i = 1, n
      total = 0
      do k = starts(i), starts(i + 1) - 1
        total = total + values(k)*x(columns(k))
      end do
      y(i) = total
    end do
  end subroutine

  subroutine transform(n, z, twiddles)
    integer, intent(in) :: n
    complex(8), intent(inout) :: z(0:n - 1)
    complex(8), intent(in) :: twiddles(0:n - 1)
    complex(8) :: a, b
    integer :: half, start, k
    half = n/2
    do while (half >= 1)
      do start = 0, n - 1, 2*half
        do k = 0, half - 1
          a = z(start + k)
          b = z(start + k + half)
          z(start + k) = a + b
          z(start + k + half) = (a - b)*twiddles(k*(n/(2*half)))
        end do
      end do
      half = half/2
    end do
  end subroutine

  real(8) function matrix_product() result(check)
    real(8), allocatable :: a(:, :), c(:, :)
    allocate (a(400, 400), c(400, 400), source=0.5d0)
    call multiply(size(a, 1), a, a, c)
    call multiply(size(a, 1), a, a, c)
    check = sum(c)
  end function

  real(8) function stencil() result(check)
    real(8), allocatable :: u(:, :, :), v(:, :, :)
    integer :: step
    allocate (u(64, 64, 64), v(64, 64, 64), source=0d0)
    u(32, :, :) = 1
    do step = 1, 80
      call smooth(u, v)
      call smooth(v, u)
    end do
    check = sum(u)
  end function

  real(8) function array_syntax() result(check)
    integer, parameter :: n = 300
    real(8), allocatable :: u(:, :), v(:, :)
    integer :: step
    allocate (u(n, n), v(n, n), source=0d0)
    u(1, :) = 1
    check = 0
    do step = 1, 200
      v(2:n - 1, 2:n - 1) = (u(:n - 2, 2:n - 1) + u(3:, 2:n - 1) + u(2:n - 1, :n - 2) + u(2:n - 1, 3:))/4
      check = check + sum((v - u)**2)
      u(2:n - 1, 2:n - 1) = v(2:n - 1, 2:n - 1)
    end do
  end function

  real(8) function sparse() result(check)
    integer, parameter :: n = 20000, width = 25
    integer, allocatable :: starts(:), columns(:)
    real(8), allocatable :: values(:), x(:), y(:)
    integer :: i
    allocate (starts(n + 1), columns(n*width), values(n*width), x(n), y(n))
    do i = 0, n
      starts(i + 1) = 1 + i*width
    end do
    do i = 1, n*width
      columns(i) = 1 + mod(i*37, n)
      values(i) = 1d0/(1 + mod(i, 7))
    end do
    x = 1
    do i = 1, 100
      call sparse_product(n, starts, columns, values, x, y)
      x = y/sqrt(dot_product(y, y))
    end do
    check = sum(x)
  end function

  real(8) function bodies() result(check)
    type(particle) :: p(500)
    real(8) :: distance(3), square
    integer :: i, j, step
    do i = 1, size(p)
      p(i) = particle([mod(i, 7), mod(i, 11), mod(i, 13)], 0, 1)
    end do
    do step = 1, 40
      do i = 1, size(p)
        do j = 1, size(p)
          distance = p(j)%position - p(i)%position
          square = distance(1)**2 + distance(2)**2 + distance(3)**2 + 0.01d0
          p(i)%velocity = p(i)%velocity + distance*(p(j)%mass/(square*sqrt(square)))
        end do
      end do
    end do
    check = sum(abs(p%velocity(1)))
  end function

  real(8) function fourier() result(check)
    integer, parameter :: n = 16384
    complex(8), allocatable :: z(:), twiddles(:)
    integer :: i
    allocate (z(n), twiddles(n))
    do i = 1, n
      twiddles(i) = exp(cmplx(0, -8*atan(1d0)*(i - 1)/n, 8))
      z(i) = mod(i, 5)
    end do
    do i = 1, 150
      call transform(size(z), z, twiddles)
      z = z*(1d0/128)
    end do
    check = sum(abs(z))
  end function

  real(8) function functions() result(check)
    real(8) :: x
    integer :: i
    check = 0
    do i = 1, 1000000
      x = i*1d-6
      check = check + exp(-x)*sin(x) + log(1 + x) + x**1.4d0 + nint(10*x)
    end do
  end function
end module

program fortran
  use kernels
  implicit none
  call measure('matrix-product', matrix_product)
  call measure('stencil', stencil)
  call measure('array-syntax', array_syntax)
  call measure('sparse', sparse)
  call measure('bodies', bodies)
  call measure('fourier', fourier)
  call measure('functions', functions)
contains
  subroutine measure(name, kernel)
    character(*), intent(in) :: name
    procedure(stencil) :: kernel
    integer(8) :: start, finish, rate, times(5), median
    real(8) :: check
    integer :: run
    do run = 1, 5
      call system_clock(start, rate)
      check = kernel()
      call system_clock(finish)
      times(run) = finish - start
    end do
    median = minval(times, mask=[(count(times <= times(run)) >= 3, run = 1, 5)])
    print '(a,f10.5,es16.7)', name, real(median, 8)/rate, check
  end subroutine
end program
