module weights
  implicit none
#define WEIGHT 7
  integer :: weight = WEIGHT
end module weights
