! A project with modules and C, which faasm, make, Autoconf and CMake all build.
program main
  use mpi
  use series
  implicit none
  integer :: rank, total, threads, e
  call MPI_Init(e)
  call MPI_Comm_rank(MPI_COMM_WORLD, rank, e)
  total = term(rank)
  call sum_in_c(MPI_COMM_WORLD, total)
  threads = 0
  !$omp parallel num_threads(2) reduction(+:threads)
  threads = threads + 1
  !$omp end parallel
  if (rank == 0) print '(a, i0, a, i0)', 'total ', total, ', threads ', threads
  call MPI_Finalize(e)
end program main
