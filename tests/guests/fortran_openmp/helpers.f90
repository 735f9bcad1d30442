! What the generated cases call. In a file of their own, these are not inlined into each case.
subroutine clear(seen)
  integer :: seen(0:1000)
  seen = 0
end subroutine

subroutine report(number, seen, after)
  integer :: number, seen(0:1000), after
  print '(i0, 2(1x, i0))', number, sum(int(seen, 8)), after
  flush (6)
end subroutine

! Fills the stack and the heap, so that a copy that lacks its initialization is not zero by chance.
recursive subroutine scribble
  integer, volatile :: stack(2000)
  integer, allocatable, volatile :: heap(:)
  stack = 12345
  heap = stack
end subroutine
