! Internal procedures as actual arguments and as targets of pointers.
module solvers
  implicit none
  abstract interface
    real(8) function integrand(x)
      real(8), intent(in) :: x
    end function
  end interface
contains
  recursive real(8) function integrate(f, n) result(total)
    procedure(integrand) :: f
    integer, intent(in) :: n
    integer :: i
    total = 0
    do i = 1, n
      total = total + f((i - 0.5d0)/n)/n
    end do
  end function

  ! Every level has its own instance of `level`, and all of them are in use at once.
  recursive real(8) function nested(depth, outer) result(total)
    integer, intent(in) :: depth
    procedure(integrand) :: outer
    if (depth == 0) then
      total = outer(1d0)
    else
      total = nested(depth - 1, level)
    end if
  contains
    recursive real(8) function level(x)
      real(8), intent(in) :: x
      level = outer(x) + depth
    end function
  end function

  real(8) function power_integral(power)
    integer, intent(in) :: power
    if (power < 0) then
      power_integral = 0
      return
    end if
    power_integral = integrate(monomial, 10)
  contains
    real(8) function monomial(x)
      real(8), intent(in) :: x
      monomial = x**power
    end function
  end function

  subroutine others(f, g, s)
    complex, external :: f
    complex(8), external :: g
    external :: s
    print '(4f6.1)', f((1.0, 2.0)), g((3d0, 4d0))
    call s('text', 3)
  end subroutine
end module

program closures
  use solvers
  implicit none
  call run(2d0)
contains
  subroutine run(factor)
    real(8), intent(in) :: factor
    call host(factor)
  end subroutine
end program

subroutine host(factor)
  use solvers
  implicit none
  real(8), intent(in) :: factor
  procedure(integrand), pointer :: pointer
  real(8) :: total
  integer :: i, calls
  calls = 0
  print '(f10.6)', integrate(scaled, 100)
  pointer => scaled
  print '(f10.6,l2)', pointer(4d0), associated(pointer, scaled)
  total = 0
  do i = 1, 1000
    total = total + integrate(scaled, 2) + power_integral(mod(i, 5) - 1)
  end do
  print '(f12.5,1x,i0)', total, calls
  print '(f10.1)', nested(100, scaled)
  print '(f10.6)', integrate(double_integral, 10)
  call others(single, double, text)
contains
  real(8) function scaled(x)
    real(8), intent(in) :: x
    calls = calls + 1
    scaled = factor*x
  end function
  real(8) function double_integral(x)
    real(8), intent(in) :: x
    double_integral = x*integrate(scaled, 10)
  end function
  complex function single(z)
    complex :: z
    single = z*real(factor)
  end function
  complex(8) function double(z)
    complex(8) :: z
    double = z*factor
  end function
  subroutine text(words, n)
    character(*) :: words
    integer :: n
    print '(a,1x,i0,f4.1)', words, len(words) + n, factor
  end subroutine
end subroutine
