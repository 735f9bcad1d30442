! What depends on flang's description of the target: kinds, the width of indices, layouts and calling conventions.
module callbacks
  use, intrinsic :: iso_c_binding
  implicit none
  type :: rotation
    integer :: before = 1
    procedure(scale4), pointer, nopass :: first => null()
    integer :: between = 2
    procedure(scale8), pointer, nopass :: second => null()
    type(c_ptr) :: address = c_null_ptr
    real(8), allocatable :: weights(:)
    class(*), allocatable :: extra
    integer :: after = 3
  contains
    procedure :: turn
  end type
  type, extends(rotation) :: spiral
    procedure(scale16), pointer, nopass :: third => null()
    character(:), allocatable :: name
  end type
contains
  complex function scale4(z)
    complex, value :: z
    z = 2*z
    scale4 = z
  end function
  complex(8) function scale8(z)
    complex(8), value :: z
    z = 3*z
    scale8 = z
  end function
  complex(16) function scale16(z)
    complex(16), value :: z
    z = 4*z
    scale16 = z
  end function
  complex function turn(self, z, text, w)
    class(rotation), intent(in) :: self
    complex, value :: z
    character(*), intent(in) :: text
    complex(8), value :: w
    turn = self%first(z) + cmplx(self%second(w)) + len(text)
  end function
  subroutine apply(f, g)
    procedure(scale4) :: f
    procedure(scale8) :: g
    print '(*(f6.1))', f((1., 2.)), g((3d0, 4d0))
  end subroutine
end module

program target
  use callbacks
  implicit none
  call kinds
  call wide_indices
  call complex_values((5., 6.))
contains
  subroutine kinds
    use, intrinsic :: ieee_arithmetic
    use, intrinsic :: iso_fortran_env
    real(selected_real_kind(2)) :: small = 1/3.
    integer, volatile :: digits = 2
    print '(*(i3))', kind(small), selected_real_kind(3, 4), selected_real_kind(r=30), selected_real_kind(30), &
      ieee_selected_real_kind(2), selected_real_kind(digits), selected_real_kind(r=digits), &
      ieee_selected_real_kind(digits), selected_real_kind(15*digits), minval(real_kinds), real128
    print '(f9.6)', small
  end subroutine

  subroutine wide_indices
    integer(8), volatile :: far = 2_8**33
    integer(8) :: i, total
    integer, allocatable :: window(:)
    total = 0
    do i = 1, far, far/8
      total = total + i
    end do
    allocate (window(far:far + 3))
    do concurrent(i=far:far + 3)
      window(i) = int(i/3 - far/3)
    end do
    print '(*(i0, 1x))', total, lbound(window, kind=8), window(far + 1:), [(i, i=0, far, far/2)]
  end subroutine
end program

subroutine complex_values(z)
  use callbacks
  implicit none
  complex, intent(in) :: z
  type(spiral) :: original(2)
  class(rotation), allocatable :: copy(:)
  procedure(scale4), pointer :: f
  original(2)%first => scale4
  original(2)%second => scale8
  original(2)%third => scale16
  original(2)%weights = [7, 8]
  original(2)%name = 'name'
  allocate (copy, source=original)
  original(2)%weights = 0
  original(2)%name(:) = ''
  f => shifted
  print '(*(f6.1))', f(z), copy(2)%turn(z, 'abc', (1d0, 1d0)), z, copy(2)%weights
  select type (it => copy(2))
  type is (spiral)
    print '(3i2, 1x, a, 2f6.1)', it%before, it%between, it%after, it%name, it%third((1._16, 2._16))
  end select
  call apply(scale4, scale8)
  call apply(shifted, copy(2)%second)
contains
  complex function shifted(w)
    complex, value :: w
    shifted = w + z
  end function
end subroutine
