! Selects one of the three interfaces, so that one source tests them all: -DMPIF, -DMPI or -DF08.
! Code under FAASM follows the standard where Open MPI 4.1 does not, and prints nothing.
#if defined(F08)
#define USE_MPI use mpi_f08; implicit none
#define HANDLE(name) type(name)
#define STATUS_OF(name) type(MPI_Status) :: name
#define STATUSES_OF(name, n) type(MPI_Status) :: name(n)
#define FIELD(status, field) status%field
#define ELEMENT(statuses, i) statuses(i)
#define NUMBER(handle) handle%MPI_VAL
#else
#if defined(MPI)
#define USE_MPI use mpi; implicit none
#else
#define USE_MPI use header; implicit none
#endif
#define HANDLE(name) integer
#define STATUS_OF(name) integer :: name(MPI_STATUS_SIZE)
#define STATUSES_OF(name, n) integer :: name(MPI_STATUS_SIZE, n)
#define FIELD(status, field) status(field)
#define ELEMENT(statuses, i) statuses(:, i)
#define NUMBER(handle) handle
#endif

#if defined(MPIF)
module header
  implicit none
  include 'mpif.h'
end module header
#endif

module checks
  use, intrinsic :: iso_c_binding
  USE_MPI
  integer, parameter :: ak = MPI_ADDRESS_KIND, ok = MPI_OFFSET_KIND, ck = MPI_COUNT_KIND
  integer :: rank, ranks, left, right, e
contains
  subroutine start()
    integer :: provided
    call MPI_Init_thread(MPI_THREAD_SINGLE, provided, e)
    call MPI_Comm_rank(MPI_COMM_WORLD, rank, e)
    call MPI_Comm_size(MPI_COMM_WORLD, ranks, e)
    left = modulo(rank - 1, ranks)
    right = modulo(rank + 1, ranks)
  end subroutine

  subroutine expect(what, holds)
    character(len=*), intent(in) :: what
    logical, intent(in) :: holds
    if (holds) return
    print '(a, i0, 2a)', 'FAILED on rank ', rank, ': ', what
    call MPI_Abort(MPI_COMM_WORLD, 1, e)
  end subroutine

  ! Prints the values of all ranks, for the comparison with Open MPI.
  subroutine show(what, values)
    character(len=*), intent(in) :: what
    integer, intent(in) :: values(:)
    integer :: mine(size(values)), every(size(values) * ranks)
    mine = values
    call MPI_Gather(mine, size(mine), MPI_INTEGER, every, size(mine), MPI_INTEGER, 0, MPI_COMM_WORLD, e)
    if (rank == 0) print '(a, ":", *(1x, i0))', what, every
  end subroutine

  integer function class_of(code)
    integer, intent(in) :: code
    integer :: ignored
    call MPI_Error_class(code, class_of, ignored)
  end function

  subroutine finish()
    call MPI_Barrier(MPI_COMM_WORLD, e)
    if (rank == 0) print '(a)', 'passed'
    call MPI_Finalize(e)
  end subroutine
end module checks
