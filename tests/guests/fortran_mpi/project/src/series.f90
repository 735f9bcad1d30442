module series
  use weights, only: weight
  implicit none
contains
  integer function term(rank)
    integer, intent(in) :: rank
    term = weight * (rank + 1)
  end function
end module series
