! Default initialization of arrays with variable lower bounds, and extensions that store default integers.
program defaults
  implicit none
  type cell
    integer :: k = 7
  end type
  type(cell) :: cells(3) = cell(1)
  integer :: today(3) = -1, now(3) = -1

  call reset(2, cells)
  call idate(today)
  call itime(now)
  print '(*(l2))', today >= 1 .and. today <= [31, 12, 9999], now >= 0 .and. now <= 60
  print '(f9.6, i12)', rand(0_4), irand(0_4)
  print '(a)', 'an edited source keeps its \n and \'
contains
  subroutine reset(n, argument)
    integer, intent(in) :: n
    type(cell), intent(out) :: argument(-n:0)
    type(cell) automatic(2, max(n, 1):4)
    integer, parameter :: upper = 3; type(cell) :: saved = cell(2), named(n:upper + 1), &
      continued(n: &
                3), separate
    dimension separate(n:upper)
    include 'defaults.inc'
    print '(*(i3))', argument%k, automatic%k, ubound(automatic)
    print '(*(i3))', named%k, continued%k, separate%k, included%k, saved%k, ubound(named)
  end subroutine
end program
