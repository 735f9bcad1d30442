! Accesses one element past the end of the array that the argument names, or stays within all of them.
module tables
  integer :: table(10)
contains
  subroutine fill(values, count)
    integer :: values(*), count
    values(1:count) = count
  end subroutine
end module

program bounds
  use tables
  character(16) :: which
  integer, allocatable :: heap(:)
  call get_command_argument(1, which)
  allocate (heap(10))
  call fill(heap, merge(11, 10, which == 'heap'))
  call fill(table, merge(11, 10, which == 'global'))
  call on_stack(merge(11, 10, which == 'stack'))
  if (which == 'section') print *, heap(2:size(heap) + 1)
  print '(i0)', sum(heap) + sum(table)
  deallocate (heap)
contains
  subroutine on_stack(count)
    integer :: count, local(10)
    call fill(local, count)
    print '(i0)', sum(local)
  end subroutine
end program
