! What programs that were written for gfortran expect: undeclared GNU intrinsics, long rows, and shared files.
module checks
  implicit none
contains
  logical function exists(path)
    character(*) :: path
    interface
      subroutine unused()
      end subroutine
    end interface
    exists = access(path, ' ') == 0
  end function

  integer function enter(path)
    character(*) :: path
    enter = chdir(path)
  end function

  subroutine own_names()
    real :: access(2) = [1.5, 2.5]
    print '(f4.1)', access(2)
  end subroutine
end module

program extensions; use checks
  implicit none
  integer :: i, first, second, status, row(500), rows
  real :: times(2)
  character(200) :: text
  namelist /settings/ first, text, row

  print '(i2,5l2)', iargc(), time() > 10**9, time8() > 10**9, dtime(times) >= 0, mclock() >= 0, isatty(99)
  call srand(7)
  do i = 1, 4
    print '(f10.7,i11)', rand(), irand()
  end do
  call own_names()

  open (10, file='rows.txt')
  write (10, *) (i, i=1, 500)
  write (10, *) repeat('text ', 100), (cmplx(i, 1.0/i), i=1, 50)
  close (10)
  print '(2l2)', exists('rows.txt'), exists('missing.txt')
  open (10, file='rows.txt', action='read')
  open (11, file='rows.txt')
  open (11, file='rows.txt', status='unknown')
  do rows = 0, 1000
    read (10, *, iostat=status)
    if (status /= 0) exit
  end do
  read (11, *) row
  print '(2i8,l2)', rows, sum(row), fnum(10) /= fnum(11)
  close (10)
  close (11)

  first = 3
  text = 'two words'
  open (10, file='settings.txt')
  write (10, settings)
  rewind (10)
  text = ''
  row = 0
  read (10, settings)
  print '(a,i8)', trim(text), sum(row)
  close (10)

  open (10, file='numbers.bin', access='stream')
  write (10) row(:9)
  call fseek(10, 8, 0)
  read (10) first
  call fseek(10, -4, 2, status)
  read (10) second
  print '(4i4)', first, second, status, ftell(10)
  close (10)
  open (10, file='numbers.bin', access='direct', recl=8)
  read (10, rec=2) first, second
  print '(2i4)', first, second
  close (10)

  call system('mkdir -p inner')
  text = 'inner and more'
  call chdir(text(:5))
  print '(2l2)', exists('rows.txt'), exists('../rows.txt')
  text = '..'
  print '(i2)', enter(text)
  call chdir('missing', status)
  print '(l2)', status /= 0
  call implicit_types()
end program
