! Calls between Fortran and C, with interop.c.
module exported
  use iso_c_binding
  implicit none
  type, bind(c) :: record
    character(kind=c_char) :: letter
    type(c_ptr) :: data
    integer(c_long) :: count
    type(c_funptr) :: action
    integer(c_short) :: small
    real(c_double) :: weight
    integer(c_size_t) :: size
    logical(c_bool) :: flag
  end type
  type, bind(c) :: pair
    real(c_double) :: x, y
  end type
  integer(c_int), bind(c, name='shared_counter') :: counter = 3
contains
  complex(c_float_complex) function rotate(z) bind(c)
    complex(c_float_complex), value :: z
    rotate = z*(0, 1)
  end function
  integer(c_int8_t) function negate(x) bind(c)
    integer(c_int8_t), value :: x
    negate = -x
  end function
  type(pair) function make_pair(x) bind(c)
    real(c_double), value :: x
    make_pair = pair(x, -x)
  end function
  subroutine print_section(x) bind(c)
    integer(c_int), intent(in) :: x(:)
    print '(*(i0,1x))', x
  end subroutine
  integer(c_int) function descending(a, b) bind(c)
    integer(c_int), intent(in) :: a, b
    descending = b - a
  end function
end module

subroutine greet(first, n, second)
  character(*) :: first, second
  print '(a,"|",i0,"|",a)', first, n, second
end subroutine

program interop
  use exported
  implicit none
  interface
    subroutine fill_record(r, pointers, out) bind(c)
      import
      type(record) :: r(2)
      type(c_ptr) :: pointers(2), out
    end subroutine
    complex(c_float_complex) function scale_single(z, n) bind(c)
      import
      complex(c_float_complex), value :: z
      integer(c_long), value :: n
    end function
    complex(c_double_complex) function scale_double(n, z) bind(c)
      import
      integer(c_signed_char), value :: n
      complex(c_double_complex), value :: z
    end function
    integer(c_int64_t) function widen(a, b, c, d) bind(c)
      import
      integer(c_short), value :: a
      integer(c_intptr_t), value :: b
      logical(c_bool), value :: c
      character(kind=c_char), value :: d
    end function
    real(c_long_double) function halve(x) bind(c)
      import
      real(c_long_double), value :: x
    end function
    type(pair) function swap(p) bind(c)
      import
      type(pair) :: p
    end function
    subroutine describe(matrix, text, grown) bind(c)
      import
      real(c_double) :: matrix(:, :)
      character(*, c_char) :: text
      integer(c_int), allocatable :: grown(:)
    end subroutine
    subroutine call_back() bind(c)
    end subroutine
    type(c_ptr) function malloc(size) bind(c)
      import
      integer(c_size_t), value :: size
    end function
    integer(c_size_t) function strlen(text) bind(c)
      import
      character(kind=c_char) :: text(*)
    end function
    subroutine qsort(base, count, size, compare) bind(c)
      import
      type(c_ptr), value :: base
      integer(c_size_t), value :: count, size
      type(c_funptr), value :: compare
    end subroutine
  end interface
  type(record) :: records(2)
  type(c_ptr) :: pointers(2), out
  type(pair) :: p
  integer(c_int), pointer :: numbers(:)
  integer(c_int), allocatable :: grown(:)
  procedure(negate), pointer :: action
  real(c_double) :: matrix(4, 3)
  integer :: i

  call fill_record(records, pointers, out)
  call c_f_pointer(records(2)%data, numbers, [records(2)%count])
  call c_f_procpointer(records(2)%action, action)
  print '(a,*(1x,i0))', records(2)%letter, numbers, records(2)%small, int(records(2)%weight), action(5_c_int8_t)
  print '(*(l2))', records(2)%flag, records(2)%size == c_sizeof(records(1)), c_associated(pointers(1)), &
    c_associated(pointers(2), out), c_associated(out, c_loc(numbers)), &
    c_associated(transfer(transfer(out, 0_c_intptr_t), out), out)
  print '(4f6.1)', scale_single((1.0, 2.0), -3_c_long), scale_double(-2_c_signed_char, (1d0, 2d0))
  print '(i0,f6.2)', widen(-2_c_short, -3_c_intptr_t, .true._c_bool, 'A'), halve(2.5_c_long_double)
  p = swap(pair(1, 2))
  print '(2f5.1)', p
  matrix = reshape([(i, i=1, 12)], shape(matrix))
  call describe(matrix(::2, 2:), 'text', grown)
  print '(*(i0,1x))', lbound(grown), grown
  call c_f_pointer(malloc(16_c_size_t), numbers, [4])
  numbers = [2, 4, 1, 3]
  call qsort(c_loc(numbers), 4_c_size_t, c_sizeof(numbers(1)), c_funloc(descending))
  grown = numbers
  print '(*(i0,1x))', grown, strlen('four'//c_null_char)
  call call_back()
  print '(i0)', counter
end program
