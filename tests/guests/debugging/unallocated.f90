! Fills an array that it has not allocated.
module fields
  implicit none
  real(8), pointer :: density(:) => null()
contains
  subroutine fill(n)
    integer, intent(in) :: n
    density(n) = 1 ! fill
  end subroutine
end module

program main
  use fields
  call fill(command_argument_count() + 1) ! main
  print *, density(1)
end program
