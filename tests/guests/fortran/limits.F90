! Sizes beyond 32 bits, the independence of random streams, and unsupported commands. gfortran is no oracle for these.
! An argument selects a statement that must end the program with an error.
#define CHECK(condition) if (.not. (condition)) print '("failed in line ",i0)', __LINE__
program limits
  implicit none
  integer(8), volatile :: four_gib = 2_8**32
  real, allocatable :: a(:), b(:, :)
  character(:), allocatable :: text
  character(20) :: how

  call get_command_argument(1, how)
  select case (how)
  case ('allocate')
    allocate (a(four_gib/4 + 1))
  case ('spread')
    b = spread([1.0, 2.0], 2, four_gib/8 + 1)
  case ('repeat')
    text = repeat('ab', four_gib/2 + 1)
  case ('transfer')
    a = transfer(how, a, four_gib/4 + 1)
  case ('program')
    call execute_command_line('echo started; gnuplot plot.gp')
  case ('pipe')
    call execute_command_line('ls | cat')
  case ('option')
    call execute_command_line('ls -l')
  case ('variable')
    call execute_command_line('mkdir "$OUT"')
  case default
    call allocations()
    call records()
    call streams()
  end select
  print '(a)', 'done'
contains
  subroutine allocations()
    type cell
      real :: values(1024) = 1
    end type
    type(cell), allocatable :: cells(:)
    integer(1), pointer :: bytes(:)
    integer(8) :: sizes(6), n
    integer :: i, status(5)

    sizes = [four_gib - 2, four_gib, four_gib + 8, 3*four_gib + 1, 2_8**62, huge(n)]
    do i = 1, size(sizes)
      n = sizes(i)
      allocate (a(n/4), stat=status(1))
      allocate (b(n, 0:n), stat=status(2))
      allocate (bytes(n), stat=status(3))
      allocate (cells(n/4096 + 1), stat=status(4))
      allocate (character(n) :: text, stat=status(5))
      CHECK(all(status /= 0))
    end do
    allocate (b(four_gib, 0), stat=status(1))
    allocate (a(four_gib:four_gib + 1), source=2.0, stat=status(2))
    allocate (character(-i) :: text, stat=status(3))
    CHECK(all(status(:3) == 0) .and. size(b) == 0 .and. sum(a) == 4 .and. len(text) == 0)
  end subroutine

  subroutine records()
    integer, parameter :: headers(3) = [-4, -8, huge(1)]
    integer(8) :: length
    integer :: i, value, status

    open (10, file='wide.txt', recl=four_gib + 4)
    write (10, *) headers
    inquire (10, recl=length)
    CHECK(length == four_gib + 4)
    close (10)
    do i = 1, size(headers)
      open (10, file='invalid.bin', access='stream')
      write (10) spread(headers(i), 1, 4)
      read (10, pos=four_gib + 1, iostat=status) value
      CHECK(status /= 0)
      close (10)
      open (10, file='invalid.bin', form='unformatted')
      read (10, iostat=status)
      CHECK(status /= 0)
      close (10)
    end do
  end subroutine

  ! The bounds are about five standard deviations.
  subroutine streams()
    integer, parameter :: ranks = 2000
    integer, allocatable :: seed(:), saved(:)
    integer :: n, position, rank, short(1)
    real(8) :: x(3, 0:ranks)
    real(16) :: wide(ranks)

    call random_seed(size=n)
    allocate (seed(n), saved(n))
    do position = 0, n
      do rank = 0, ranks
        seed = merge(rank, 0, position == 0)
        seed(max(position, 1)) = rank
        call random_seed(put=seed)
        call random_number(x(:, rank))
      end do
      x = x - 0.5
      CHECK(all(abs(sum(x, 2))/ranks < 0.035) .and. all(abs(12*sum(x**2, 2)/ranks - 1) < 0.1))
      CHECK(all(abs(12*sum(x(:, 1:)*x(:, :ranks - 1), 2))/ranks < 0.12))
      CHECK(abs(12*sum(x(1, 1:)*x(2, :ranks - 1)))/ranks < 0.12)
    end do
    call random_seed(put=seed)
    call random_seed(get=saved)
    CHECK(all(saved == seed))
    call random_number(wide)
    CHECK(abs(sum(wide)/ranks - 0.5) < 0.035 .and. all(wide /= real(wide, 8)))
    call random_seed(get=short)
    call random_number(x(:, 0))
    call random_seed(put=short)
    call random_number(x(:, 1))
    CHECK(all(x(:, 0) == x(:, 1)))
    do rank = 0, 1
      call random_seed()
      call random_number(x(1, rank))
      call random_init(.true., .true.)
      call random_number(x(2, rank))
    end do
    CHECK(x(1, 0) /= x(1, 1) .and. x(2, 0) == x(2, 1))
  end subroutine
end program
