! Derived types as the runtime library sees them: initialization, deep copies, finalization and defined I/O.
module shapes
  implicit none
  type, abstract :: shape
    integer(1) :: tag = 7
    procedure(scaling), pointer, nopass :: scale => twice
    integer :: id = 42
    character(:), allocatable :: name
  contains
    procedure(area_of), deferred :: area
  end type
  type, extends(shape) :: circle
    real(8) :: radius = 1.5d0
    procedure(scaling), pointer, nopass :: first => null(), second => twice
    integer, allocatable :: marks(:)
  contains
    procedure :: area => circle_area
  end type
  type :: holder
    class(shape), allocatable :: item
  end type
  type :: resource
    integer :: number = 0
  contains
    final :: release
    procedure :: assign, print_resource
    generic :: assignment(=) => assign
    generic :: write(formatted) => print_resource
  end type
  type :: owner
    integer(2) :: small = 3
    type(resource) :: held
    integer(16) :: wide = 2_16**100
    real(16) :: quad = 0.25_16
  end type
  type :: callback
    procedure(scaling), pointer, nopass :: f => null()
    integer :: extra = 5
  end type
  type :: plain
    integer :: value = 0
  end type
  interface write(formatted)
    module procedure print_plain
  end interface
  abstract interface
    real(8) function area_of(self)
      import
      class(shape), intent(in) :: self
    end function
    real(8) function scaling(x)
      real(8), intent(in) :: x
    end function
  end interface
  type(callback) :: table(2)
  integer :: released = 0
contains
  real(8) function twice(x)
    real(8), intent(in) :: x
    twice = 2*x
  end function
  real(8) function circle_area(self)
    class(circle), intent(in) :: self
    circle_area = 3*self%radius**2
  end function
  impure elemental subroutine release(self)
    type(resource), intent(inout) :: self
    released = released + self%number
  end subroutine
  impure elemental subroutine assign(to, from)
    class(resource), intent(inout) :: to
    type(resource), intent(in) :: from
    to%number = from%number + 1
  end subroutine
  subroutine print_resource(self, unit, iotype, list, iostat, iomsg)
    class(resource), intent(in) :: self
    integer, intent(in) :: unit, list(:)
    character(*), intent(in) :: iotype
    integer, intent(out) :: iostat
    character(*), intent(inout) :: iomsg
    write (unit, '(a,"/",i0,"/",i0)', iostat=iostat) iotype, sum(list), self%number
  end subroutine
  subroutine print_plain(self, unit, iotype, list, iostat, iomsg)
    class(plain), intent(in) :: self
    integer, intent(in) :: unit, list(:)
    character(*), intent(in) :: iotype
    integer, intent(out) :: iostat
    character(*), intent(inout) :: iomsg
    write (unit, '("plain ",i0)', iostat=iostat) self%value
  end subroutine
  subroutine describe(x)
    class(*), intent(in) :: x
    select type (x)
    type is (integer)
      print '("integer ",i0)', x
    type is (complex(8))
      print '("complex ",2f5.1)', x
    type is (character(*))
      print '("text ",a)', x
    class is (shape)
      print '("shape ",i0)', x%id
    end select
  end subroutine
  subroutine ranks(x)
    real, intent(in) :: x(..)
    print '(*(i0,1x))', rank(x), size(x)
  end subroutine
end module

program objects
  use shapes
  implicit none
  type(holder) :: a, b
  class(shape), allocatable :: many(:), copy(:)
  type(owner), allocatable :: p, q
  type(resource), allocatable :: list(:)
  type(callback), allocatable :: callbacks(:)
  class(*), allocatable :: anything
  real :: matrix(2, 3)
  integer :: i

  allocate (circle :: a%item)
  a%item%name = 'first'
  select type (it => a%item)
  type is (circle)
    it%marks = [1, 2, 3]
  end select
  b = a
  a%item%name = 'changed'
  select type (it => b%item)
  type is (circle)
    print '(a,2(1x,i0),3f6.2,l2,3i2)', it%name, it%tag, it%id, it%area(), it%scale(2d0), it%second(3d0), &
      associated(it%first), it%marks
  end select
  allocate (circle :: many(3))
  do i = 1, 3
    many(i)%id = i
    many(i)%name = repeat('x', i)
  end do
  allocate (copy, source=many)
  print '(3(i0,1x,a,f6.2,1x))', (copy(i)%id, copy(i)%name, copy(i)%area(), i=1, 3)
  print '(2l2)', same_type_as(copy, a%item), extends_type_of(copy, a%item)
  allocate (p, q)
  p%held%number = 4
  print '(i0,1x,i0,f6.2)', q%small, q%wide, q%quad
  print '(dt"tag"(1,2))', p%held
  print '(dt)', plain(9)
  deallocate (p)
  allocate (list(2))
  list%number = [1, 2]
  deallocate (list)
  print '(i0)', released
  table(2) = callback(twice, 6)
  callbacks = [table, callback(twice, 8)]
  print '(3i2,f5.1)', callbacks%extra, callbacks(3)%f(callbacks(2)%f(1d0))
  call describe(3)
  call describe((1d0, 2d0))
  call describe('words')
  call describe(b%item)
  anything = 'assigned'
  call describe(anything)
  call ranks(matrix)
  call ranks(1.0)
end program
