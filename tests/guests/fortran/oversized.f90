! The argument selects a kind of variable whose size does not fit into 32 or 64 bits. Each must stop the program.
program oversized
  implicit none
  integer(8), volatile :: n = 2_8**30 + 1
  real, allocatable :: a(:)
  character(16) :: variable
  call get_command_argument(1, variable)
  select case (variable)
  case ('allocatable')
    allocate (a(4*n))
    call show(a)
  case ('automatic')
    call automatic(n, 1_8)
  case ('product')
    call automatic(2*n - 2, 2*n - 2)
  case ('temporary')
    call outer_product(32768)
  case ('text')
    call text(4*n)
  case ('structure')
    call structure
  end select
contains
  subroutine show(values)
    real :: values(*)
    read (*, *, end=1) values(1:2)
1   print *, 'allocated'
  end subroutine
  subroutine automatic(rows, columns)
    integer(8) :: rows, columns
    real :: values(rows, columns)
    call show(values)
  end subroutine
  subroutine outer_product(length)
    integer :: length, i
    real :: values(1, 1)
    values = 1
    call show(2*values([(1, i=1, length)], [(1, i=1, length)]))
  end subroutine
  subroutine text(length)
    integer(8) :: length
    character(length) :: line
    line(1:9) = 'allocated'
    print *, line(1:9)
  end subroutine
  recursive subroutine structure
    type :: grid
      real :: values(32768, 32768)
    end type
    type(grid) :: local
    call show(local%values)
  end subroutine
end program
