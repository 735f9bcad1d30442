! Structures and complex numbers that are passed by value, in both directions between Fortran and by_value.c.
module values
  use, intrinsic :: iso_c_binding
  implicit none
  type, bind(c) :: mixed
    integer(c_int) :: count
    real(c_double) :: weight
  end type
  type, bind(c) :: handle
    integer(c_int) :: number
  end type
  type :: counter
  contains
    procedure, nopass :: total
  end type
  interface
    real(c_double) function weigh(first, h, z, second) bind(c)
      import
      type(mixed), value :: first, second
      type(handle), value :: h
      complex(c_float_complex), value :: z
    end function
  end interface
contains
  real(c_double) function total(m, h) bind(c)
    type(mixed), value :: m
    type(handle), value :: h
    m%count = m%count + h%number
    total = m%count*m%weight
  end function

  type(mixed) function doubled(m) bind(c)
    type(mixed), value :: m
    doubled = mixed(2*m%count, 2*m%weight)
  end function
end module

program by_value
  use values
  type(mixed) :: m = mixed(3, 0.5d0)
  procedure(total), pointer :: pointer
  class(counter), allocatable :: object

  pointer => total
  allocate (object)
  print '(4f8.2)', weigh(m, handle(7), (1.0, 2.0), doubled(m)), total(m, handle(1)), pointer(m, handle(2)), &
    object%total(m, handle(3))
  print '(i0)', m%count
end program
