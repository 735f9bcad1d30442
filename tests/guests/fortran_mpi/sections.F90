! What only mpi_f08 has: array sections in non-blocking calls, large counts, keywords and an optional
! ierror. Open MPI 4.1 has neither of the first two, so the expected values follow the standard.
#include "interface.h"

program sections
  use checks
  implicit none
  integer, asynchronous :: a(4, 6), b(4, 6), theirs(4, 6)
  integer :: i

  call start()
  call expect('the constants', MPI_SUBARRAYS_SUPPORTED .and. MPI_ASYNC_PROTECTS_NONBLOCKING)
  a = reshape([(100 * rank + i, i=1, 24)], shape(a))
  theirs = a + 100 * (left - rank)
  call non_blocking()
  call persistent()
  call freed_requests()
  call collectives()
  call large_counts()
  if (command_argument_count() == 0) then
    call one_sided()
    call split_collective()
  end if
  call finish()
contains
  subroutine non_blocking()
    type(MPI_Request) :: requests(3)
    type(MPI_Datatype) :: alternate
    type particle
      real(8) :: x
      integer :: id
    end type
    type(particle), asynchronous :: particles(6)
    logical :: flag
    b = 0
    ! Both receives go to one section, and the program writes to a part that neither receives.
    call MPI_Type_vector(2, 1, 2, MPI_INTEGER, alternate)
    call MPI_Type_commit(alternate)
    call MPI_Irecv(b(2, :), 1, alternate, left, 1, MPI_COMM_WORLD, requests(1))
    call MPI_Irecv(buf=b(2, 2:), count=1, datatype=alternate, source=left, tag=2, comm=MPI_COMM_WORLD, &
                   request=requests(2))
    call MPI_Type_free(alternate)
    b(2, 6) = -1
    call MPI_Isend(a(4, 6:1:-1), 2, MPI_INTEGER, right, 1, MPI_COMM_WORLD, requests(3))
    call MPI_Send(a(1:3:2, ::2), 2, MPI_INTEGER, right, 2, MPI_COMM_WORLD)
    call MPI_Waitall(3, requests, MPI_STATUSES_IGNORE)
    call expect('interleaved', all(b(2, :) == [theirs(4, 6), theirs(1, 1), theirs(4, 5), theirs(3, 1), 0, -1]))
    call expect('nothing else is written', count(b /= 0) == 5 .and. all(requests == MPI_REQUEST_NULL))
    particles = particle(0.5, 0)
    call MPI_Irecv(particles%id, 6, MPI_INTEGER, left, 0, MPI_COMM_WORLD, requests(1))
    call MPI_Send(a(2:3, 2:4), 6, MPI_INTEGER, right, 0, MPI_COMM_WORLD)
    flag = .false.
    do while (.not. flag)
      call MPI_Request_get_status(requests(1), flag, MPI_STATUS_IGNORE)
    end do
    call expect('components', all(particles%id == [theirs(2:3, 2:4)]) .and. all(particles%x == 0.5))
    call MPI_Wait(requests(1), MPI_STATUS_IGNORE)
    call MPI_Sendrecv(a(1, 2:1), 0, MPI_INTEGER, right, 0, b(1:0, ::2), 0, MPI_INTEGER, left, 0, MPI_COMM_WORLD, &
                      MPI_STATUS_IGNORE)
  end subroutine

  subroutine persistent()
    type(MPI_Request) :: requests(2)
    integer :: round
    logical :: flag
    call MPI_Recv_init(b(1, :), 6, MPI_INTEGER, left, 0, MPI_COMM_WORLD, requests(1))
    call MPI_Send_init(b(3, :), 6, MPI_INTEGER, right, 0, MPI_COMM_WORLD, requests(2))
    ! The last round receives what the one before it did, into a section that was overwritten.
    do round = 1, 3
      b(1, :) = 0
      b(3, :) = a(min(round, 2), :)
      call MPI_Startall(2, requests)
      call MPI_Waitall(2, requests, MPI_STATUSES_IGNORE)
      call expect('persistent', all(b(1, :) == theirs(min(round, 2), :)))
    end do
    call MPI_Request_free(requests(1))
    call MPI_Request_free(requests(2))
    call MPI_Precv_init(b(1, :), 2, 3_ck, MPI_INTEGER, left, 0, MPI_COMM_WORLD, MPI_INFO_NULL, requests(1))
    call MPI_Psend_init(b(3, :), 2, 3_ck, MPI_INTEGER, right, 0, MPI_COMM_WORLD, MPI_INFO_NULL, requests(2))
    call MPI_Startall(2, requests)
    b(3, :) = a(4, :)
    call MPI_Pready_range(0, 1, requests(2))
    flag = .false.
    do while (.not. flag)
      call MPI_Parrived(requests(1), 1, flag)
    end do
    call expect('partitioned', all(b(1, 4:) == theirs(4, 4:)))
    call MPI_Waitall(2, requests, MPI_STATUSES_IGNORE)
    call MPI_Request_free(requests(1))
    call MPI_Request_free(requests(2))
  end subroutine

  subroutine freed_requests()
    type(MPI_Request) :: request
    b = 0
    call MPI_Irecv(b(4, :), 6, MPI_INTEGER, left, 0, MPI_COMM_WORLD, request)
    call MPI_Request_free(request)
    call MPI_Barrier(MPI_COMM_WORLD)
    call MPI_Issend(a(2, :), 6, MPI_INTEGER, right, 0, MPI_COMM_WORLD, request)
    call MPI_Request_free(request)
    call MPI_Sendrecv(i, 0, MPI_INTEGER, right, 0, b, 0, MPI_INTEGER, left, 0, MPI_COMM_WORLD, MPI_STATUS_IGNORE)
    call expect('a freed receive', all(b(4, :) == theirs(2, :)) .and. request == MPI_REQUEST_NULL)
  end subroutine

  subroutine collectives()
    type(MPI_Request) :: requests(2)
    b = a
    call MPI_Iallreduce(MPI_IN_PLACE, b(1, :), 6, MPI_INTEGER, MPI_MIN, MPI_COMM_WORLD, requests(1))
    call MPI_Iallgather(a(3, :), 2, MPI_INTEGER, b(2, :), 2, MPI_INTEGER, MPI_COMM_WORLD, requests(2))
    call MPI_Waitall(2, requests, MPI_STATUSES_IGNORE)
    call expect('reduced', all(b(1, :) == a(1, :) - 100 * rank))
    call expect('gathered', all(b(2, :) == [3, 7, 103, 107, 203, 207]) .and. all(b(3:, :) == a(3:, :)))
  end subroutine

  subroutine large_counts()
    type(MPI_Request) :: request
    type(MPI_Datatype) :: large
    integer(ck) :: bytes
    integer :: got(3), code
    call MPI_Type_contiguous(2_ck**33, MPI_REAL, large)
    call MPI_Type_size(large, bytes)
    call expect('a large size', bytes == 2_ck**35)
    call MPI_Alltoallv_init(a, [1_ck, 1_ck, 1_ck], [0_ak, 4_ak, 8_ak], MPI_INTEGER, got, [1_ck, 1_ck, 1_ck], &
                            [2_ak, 1_ak, 0_ak], MPI_INTEGER, MPI_COMM_WORLD, MPI_INFO_NULL, request)
    call MPI_Start(request)
    call MPI_Wait(request, MPI_STATUS_IGNORE)
    call MPI_Request_free(request)
    call expect('displacements', all(got == [201, 101, 1] + 4 * rank))
    ! Only the root's displacements are significant.
    call MPI_Gatherv(rank, 1_ck, MPI_INTEGER, got, [1_ck, 1_ck, 1_ck], [2_ak, 0_ak, 1_ak] + rank * 2_ak**40, &
                     MPI_INTEGER, 0, MPI_COMM_WORLD)
    call expect('a large-count gather', rank /= 0 .or. all(got == [1, 2, 0]))
    call MPI_Comm_set_errhandler(MPI_COMM_SELF, MPI_ERRORS_RETURN)
    call MPI_Gatherv(rank, 1_ck, MPI_INTEGER, got, [1_ck], [2_ak**32], MPI_INTEGER, 0, MPI_COMM_SELF, code)
    call expect('a displacement is not truncated', code == MPI_ERR_DISP)
    call MPI_Buffer_attach(b(1, :), 24, code)
    call expect('an attached buffer must be contiguous', code == MPI_ERR_BUFFER)
  end subroutine

  subroutine one_sided()
    type(MPI_Win) :: win
    type(MPI_Request) :: request
    integer, asynchronous :: exposed(12)
    exposed = [a(1, :), a(1, :)]
    b = 0
    call MPI_Win_create(exposed, 48_ak, 4, MPI_INFO_NULL, MPI_COMM_WORLD, win)
    call MPI_Win_fence(0, win)
    call MPI_Get(b(1, :), 6, MPI_INTEGER, left, 0_ak, 6, MPI_INTEGER, win)
    call MPI_Put(a(2, :), 6, MPI_INTEGER, right, 6_ak, 6, MPI_INTEGER, win)
    call MPI_Win_fence(MPI_MODE_NOSUCCEED, win)
    call expect('fence', all(b(1, :) == theirs(1, :)) .and. all(exposed(7:) == theirs(2, :)))
    call MPI_Win_lock_all(0, win)
    call MPI_Get(b(2, :), 6, MPI_INTEGER, left, 0_ak, 6, MPI_INTEGER, win)
    call MPI_Rget(b(3, :), 6, MPI_INTEGER, left, 0_ak, 6, MPI_INTEGER, win, request)
    call MPI_Win_flush(right, win)
    call MPI_Win_flush(left, win)
    call expect('flush', all(b(2, :) == theirs(1, :)) .and. all(b(3, :) == theirs(1, :)))
    call MPI_Wait(request, MPI_STATUS_IGNORE)
    call MPI_Win_unlock_all(win)
    call MPI_Win_free(win)
  end subroutine

  subroutine split_collective()
    type(MPI_File) :: file
    b = 0
    call MPI_File_open(MPI_COMM_WORLD, 'sections.dat', MPI_MODE_CREATE + MPI_MODE_RDWR + MPI_MODE_DELETE_ON_CLOSE, &
                       MPI_INFO_NULL, file)
    call MPI_File_write_at(file, 24_ok * rank, a(3, :), 6, MPI_INTEGER, MPI_STATUS_IGNORE)
    call MPI_File_read_at_all_begin(file, 24_ok * rank, b(1, :), 6, MPI_INTEGER)
    call MPI_File_read_at_all_end(file, b(1, :), MPI_STATUS_IGNORE)
    call expect('a split collective', all(b(1, :) == a(3, :)))
    call MPI_File_close(file)
  end subroutine
end program sections
