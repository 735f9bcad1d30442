! Receives into an array section, and leaves the completion of the request to C.
program foreign_wait
  use mpi_f08
  implicit none
  interface
    subroutine wait_in_c(request) bind(c)
      import MPI_Request
      type(MPI_Request) :: request
    end subroutine
  end interface
  integer, asynchronous :: a(2, 3)
  type(MPI_Request) :: request

  call MPI_Init()
  a = 0
  call MPI_Irecv(a(1, :), 3, MPI_INTEGER, 0, 0, MPI_COMM_SELF, request)
  call MPI_Send([1, 2, 3], 3, MPI_INTEGER, 0, 0, MPI_COMM_SELF)
  call wait_in_c(request)
  call MPI_Finalize()
end program
