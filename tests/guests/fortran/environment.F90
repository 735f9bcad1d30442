! The command line, stdin, the environment, clocks, GNU extensions and exit codes. The first argument selects the end.
#define CHECK(condition) if (.not. (condition)) print '("failed in line ",i0)', __LINE__
program environment
  use iso_fortran_env
  implicit none
  character(40) :: text, how
  integer :: n, status, total, values(8), count, rate, three(3)
  integer(8) :: start, finish, rate8
  integer, allocatable :: seed(:), never(:)
  real :: times(2), seconds, step, first(3), second(3)
  real(8) :: cpu
  integer :: iargc, irand, time, hostnm, lnblnk, access
  integer(8) :: time8
  real :: dtime, rand

  call get_command_argument(1, how)
  call getarg(2, text)
  call get_command_argument(2, length=n)
  print '(2i2,1x,a,i3)', command_argument_count(), iargc(), trim(text), n
  call get_environment_variable('NO_SUCH_VARIABLE', text, status=status)
  CHECK(status == 1)
  call getenv('NO_SUCH_VARIABLE', text)
  CHECK(text == '')
  total = 0
  do
    read (*, *, iostat=status) n
    if (status == iostat_end) exit
    total = total + n
  end do
  print '(i0)', total

  call system_clock(start, rate8)
  call sleep(1)
  call system_clock(finish)
  CHECK(finish - start >= rate8*0.99)
  call system_clock(count, rate)
  CHECK(count >= 0 .and. rate > 0)
  call cpu_time(cpu)
  CHECK(cpu >= 0)
  seconds = etime(times)
  CHECK(seconds >= 0)
  ! The resolution is fine enough for a short benchmark.
  step = huge(step)
  do n = 1, 20
    seconds = etime(times)
    do while (etime(times) == seconds)
    end do
    step = min(step, times(1) + times(2) - seconds)
  end do
  CHECK(step < 0.005)
  seconds = dtime(times)
  CHECK(seconds >= 0)
  call date_and_time(date=text, values=values)
  CHECK(values(1) > 2000 .and. text(1:1) == '2' .and. abs(values(4)) < 1000)
  call idate(three)
  CHECK(three(3) > 2000)
  call itime(three)
  CHECK(three(1) < 24)
  CHECK(time() > 1000000000)
  CHECK(time8() > 1000000000)
  call fdate(text)
  CHECK(len_trim(text) == 24)
  CHECK(hostnm(text) == 0)
  CHECK(text /= '')
  call getcwd(text)
  CHECK(text(1:1) == '/')
  CHECK(getpid() > 0)

  call random_seed(size=n)
  allocate (seed(n))
  call random_seed(get=seed)
  call random_number(first)
  call random_seed(put=seed)
  call random_number(second)
  CHECK(all(first == second) .and. all(first >= 0 .and. first < 1) .and. first(1) /= first(2))
  call srand(42)
  print '(i0,1x,i0,f9.6,i3)', irand(), irand(0), rand(), lnblnk('ab  ')
  print '(f9.6)', rand(7)

  open (10, file='before.txt')
  write (10, *) 1
  call flush (10)
  call flush ()
  close (10)
  call rename('before.txt', 'after.txt')
  CHECK(access('after.txt', 'r') == 0)
  call unlink('after.txt')
  CHECK(access('after.txt', ' ') /= 0)

  write (*, '(a)', advance='no') 'the end'
  print *
  select case (how)
  case ('stop')
    stop
  case ('code')
    stop 3
  case ('text')
    stop 'message'
  case ('error')
    error stop 4
  case ('failure')
    error stop 'message'
  case ('exit')
    call exit(5)
  case ('runtime')
    open (10, file='missing.txt', status='old')
  end select
end program
