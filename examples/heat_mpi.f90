! Solves the steady heat equation on a square plate with Jacobi iterations. The top edge is hot.
! Each rank has a band of rows, and exchanges its outermost rows, which are not contiguous in
! memory, with its neighbours.
!
!   faasm mpirun -n 4 examples/heat_mpi.f90 [SIZE [ITERATIONS]]
program heat
  use mpi_f08
  implicit none
  real(8), allocatable, asynchronous :: plate(:, :)
  type(MPI_Request) :: requests(4)
  integer :: n, iterations, rank, ranks, above, below, rows, step
  real(8) :: total

  call MPI_Init()
  call MPI_Comm_rank(MPI_COMM_WORLD, rank)
  call MPI_Comm_size(MPI_COMM_WORLD, ranks)
  n = argument(1, default=200)
  iterations = argument(2, default=500)
  if (n < ranks) error stop 'the plate needs at least one row for each rank'
  above = merge(MPI_PROC_NULL, rank - 1, rank == 0)
  below = merge(MPI_PROC_NULL, rank + 1, rank == ranks - 1)
  rows = (n + rank) / ranks

  allocate (plate(0:rows + 1, 0:n + 1), source=0d0)
  if (rank == 0) plate(0, :) = 100
  do step = 1, iterations
    call MPI_Irecv(plate(0, 1:n), n, MPI_REAL8, above, 0, MPI_COMM_WORLD, requests(1))
    call MPI_Irecv(plate(rows + 1, 1:n), n, MPI_REAL8, below, 0, MPI_COMM_WORLD, requests(2))
    call MPI_Isend(plate(1, 1:n), n, MPI_REAL8, above, 0, MPI_COMM_WORLD, requests(3))
    call MPI_Isend(plate(rows, 1:n), n, MPI_REAL8, below, 0, MPI_COMM_WORLD, requests(4))
    call MPI_Waitall(4, requests, MPI_STATUSES_IGNORE)
    plate(1:rows, 1:n) = (plate(:rows - 1, 1:n) + plate(2:, 1:n) &
                          + plate(1:rows, :n - 1) + plate(1:rows, 2:)) / 4
  end do

  call MPI_Reduce(sum(plate(1:rows, 1:n)), total, 1, MPI_REAL8, MPI_SUM, 0, MPI_COMM_WORLD)
  if (rank == 0) print '(a, i0, a, f0.6)', 'Mean temperature after ', iterations, ' iterations: ', total / n / n
  call MPI_Finalize()
contains
  integer function argument(position, default)
    integer, intent(in) :: position, default
    character(len=20) :: text
    argument = default
    if (command_argument_count() < position) return
    call get_command_argument(position, text)
    read (text, *) argument
  end function
end program heat
