! Point-to-point communication, collectives, topologies and datatypes.
#include "interface.h"

module operations
  use checks
  implicit none
contains
  ! Appends digits, so that the order of the operands shows.
#ifdef F08
  subroutine append(left_at, right_at, n, datatype)
    type(c_ptr), value :: left_at, right_at
    integer :: n
    type(MPI_Datatype) :: datatype
    integer, pointer :: a(:), b(:)
    call c_f_pointer(left_at, a, [n])
    call c_f_pointer(right_at, b, [n])
#else
  subroutine append(a, b, n, datatype)
    integer :: n, datatype, a(n), b(n)
#endif
    call expect('the datatype of an operation', datatype == MPI_INTEGER)
    b = a * 10**(1 + int(log10(b + 0.5))) + b
  end subroutine
end module operations

program messages
  use operations
  implicit none
  integer :: matrix(2, 3)
  call start()
  call statuses()
  call indices()
  call buffers()
  call parts_of_arrays(matrix)
  call reductions()
  call topologies()
  call datatypes()
  call kinds()
  call finish()
contains
  subroutine statuses()
    STATUS_OF(status)
    HANDLE(MPI_Message) :: message
    HANDLE(MPI_Request) :: request
    character(len=8) :: text, received
    integer :: n, total
    logical :: flag
    write (text, '(a, i0)') 'from ', rank
    call MPI_Isend(text, 8, MPI_CHARACTER, right, 7, MPI_COMM_WORLD, request, e)
    call MPI_Mprobe(MPI_ANY_SOURCE, 7, MPI_COMM_WORLD, message, status, e)
    call MPI_Get_count(status, MPI_CHARACTER, n, e)
    call MPI_Mrecv(received, n, MPI_CHARACTER, message, MPI_STATUS_IGNORE, e)
    call MPI_Wait(request, MPI_STATUS_IGNORE, e)
    call expect('null handles', request == MPI_REQUEST_NULL .and. message == MPI_MESSAGE_NULL)
    call show('status', [FIELD(status, MPI_SOURCE), FIELD(status, MPI_TAG), n, iachar(received(6:6))])
    call MPI_Irecv(total, 1, MPI_INTEGER, left, 99, MPI_COMM_WORLD, request, e)
    call MPI_Cancel(request, e)
    call MPI_Wait(request, status, e)
    call MPI_Test_cancelled(status, flag, e)
    call expect('cancelled', flag .eqv. .true.)
#if defined(FAASM) && !defined(MPIF)
    block
      type(MPI_Status) :: modern
      integer :: old(MPI_STATUS_SIZE)
      modern%MPI_TAG = 5
      call MPI_Status_f082f(modern, old, e)
      old(MPI_SOURCE) = old(MPI_TAG) + 1
      call MPI_Status_f2f08(old, modern, e)
      call expect('status conversions', modern%MPI_SOURCE == 6)
    end block
#endif
  end subroutine

  subroutine indices()
    HANDLE(MPI_Request) :: requests(3)
    STATUS_OF(status)
    STATUSES_OF(several, 3)
    integer, target :: got(3)
    integer :: which, n, some(3), tag
    logical :: flag
    requests = MPI_REQUEST_NULL
    call MPI_Waitany(3, requests, which, status, e)
    call MPI_Testsome(3, requests, n, some, MPI_STATUSES_IGNORE, e)
    call expect('no active request', which == MPI_UNDEFINED .and. n == MPI_UNDEFINED)
    do tag = 1, 3
      call MPI_Irecv(got(tag), 1, MPI_INTEGER, left, tag, MPI_COMM_WORLD, requests(tag), e)
    end do
    call MPI_Testany(3, requests, which, flag, MPI_STATUS_IGNORE, e)
    call expect('nothing is complete', .not. flag .and. which == MPI_UNDEFINED)
    call MPI_Barrier(MPI_COMM_WORLD, e)
    call MPI_Send(rank + 30, 1, MPI_INTEGER, right, 3, MPI_COMM_WORLD, e)
#ifdef FAASM
    flag = .false.
    do while (.not. flag)
      call MPI_Request_get_status_any(3, requests, which, flag, status, e)
    end do
    call MPI_Request_get_status_some(3, requests, n, some, several, e)
    call expect('indices of inspected requests', which == 3 .and. n == 1 .and. some(1) == 3)
#endif
    call MPI_Waitany(3, requests, which, status, e)
    call show('any', [which, got(3)])
    call MPI_Barrier(MPI_COMM_WORLD, e)
    call MPI_Send(rank + 10, 1, MPI_INTEGER, right, 1, MPI_COMM_WORLD, e)
    call MPI_Waitsome(3, requests, n, some, several, e)
    status = ELEMENT(several, 1)
    call show('some', [n, some(1), FIELD(status, MPI_TAG), got(1)])
    call MPI_Barrier(MPI_COMM_WORLD, e)
    call MPI_Send(rank + 20, 1, MPI_INTEGER, right, 2, MPI_COMM_WORLD, e)
    call MPI_Waitall(3, requests, several, e)
    status = ELEMENT(several, 2)
    call show('all', [FIELD(status, MPI_TAG), got(2)])
  end subroutine

  subroutine buffers()
    integer, save :: space(1000)
    integer :: bytes, got
#ifdef F08
    type(c_ptr) :: address
#else
    integer :: address(2)
#endif
    call MPI_Buffer_attach(space, 4000, e)
    call MPI_Bsend(rank, 1, MPI_INTEGER, right, 0, MPI_COMM_WORLD, e)
    call MPI_Recv(got, 1, MPI_INTEGER, left, 0, MPI_COMM_WORLD, MPI_STATUS_IGNORE, e)
    call MPI_Buffer_detach(address, bytes, e)
    call show('buffered', [got, bytes])
#ifdef FAASM
    call MPI_Buffer_attach(MPI_BUFFER_AUTOMATIC, 0, e)
    call MPI_Bsend(space, 1000, MPI_INTEGER, right, 0, MPI_COMM_WORLD, e)
    call MPI_Recv(space, 1000, MPI_INTEGER, left, 0, MPI_COMM_WORLD, MPI_STATUS_IGNORE, e)
    call MPI_Buffer_detach(address, bytes, e)
#ifdef F08
    call expect('the automatic buffer', c_associated(address, c_loc(MPI_BUFFER_AUTOMATIC)))
#endif
#endif
  end subroutine

  subroutine parts_of_arrays(a)
    integer :: a(:, :), i
    a = reshape([(10 * rank + i, i=1, 6)], [2, 3])
    call MPI_Bcast(a(1, 2), 2, MPI_INTEGER, 1, MPI_COMM_WORLD, e)
    call MPI_Bcast(a(2, :), 3, MPI_INTEGER, 2, MPI_COMM_WORLD, e)
    call show('an element and a row', [a])
  end subroutine

  subroutine reductions()
    HANDLE(MPI_Op) :: op
    integer :: digits(2), pair(2), every(ranks)
    integer(1) :: small
    integer(8) :: large
    integer(ak) :: address(2)
    logical :: flags(2), commutes
    double precision :: located(2)
    complex :: z
    complex(8) :: w
    call MPI_Op_create(append, .false., op, e)
    call MPI_Op_commutative(op, commutes, e)
    call MPI_Scan([rank + 1, 9 - rank], digits, 2, MPI_INTEGER, op, MPI_COMM_WORLD, e)
    call MPI_Op_free(op, e)
    call show('user operation', [digits, merge(1, 0, commutes)])
    flags = [rank == 1, .true.]
    call MPI_Allreduce(MPI_IN_PLACE, flags, 2, MPI_LOGICAL, MPI_LAND, MPI_COMM_WORLD, e)
    call expect('logicals', all(flags .eqv. [.false., .true.]))
    small = int(rank, 1)
    large = 2_8**40 + rank
    address = [2_ak**33, -1_ak]
    z = cmplx(1, rank)
    w = z
    call MPI_Allreduce(MPI_IN_PLACE, small, 1, MPI_INTEGER1, MPI_SUM, MPI_COMM_WORLD, e)
    call MPI_Allreduce(MPI_IN_PLACE, large, 1, MPI_INTEGER8, MPI_MAX, MPI_COMM_WORLD, e)
    call MPI_Allreduce(MPI_IN_PLACE, address, 2, MPI_AINT, MPI_SUM, MPI_COMM_WORLD, e)
    call MPI_Allreduce(MPI_IN_PLACE, z, 1, MPI_COMPLEX, MPI_PROD, MPI_COMM_WORLD, e)
    call MPI_Allreduce(MPI_IN_PLACE, w, 1, MPI_DOUBLE_COMPLEX, MPI_SUM, MPI_COMM_WORLD, e)
    call show('numbers', int([int(small, 8), large - 2_8**40, address(1) / 2_8**33, address(2)]))
    call show('complex', nint([real(z), aimag(z), real(w, 4), real(aimag(w), 4)]))
    pair = [abs(rank - 1), rank]
    located = pair
    call MPI_Allreduce(MPI_IN_PLACE, pair, 1, MPI_2INTEGER, MPI_MINLOC, MPI_COMM_WORLD, e)
    call MPI_Allreduce(MPI_IN_PLACE, located, 1, MPI_2DOUBLE_PRECISION, MPI_MAXLOC, MPI_COMM_WORLD, e)
    call show('locations', [pair, nint(located)])
    every = -1
    every(rank + 1) = rank**2
    call MPI_Allgather(MPI_IN_PLACE, 0, MPI_DATATYPE_NULL, every, 1, MPI_INTEGER, MPI_COMM_WORLD, e)
    call show('gathered in place', every)
  end subroutine

  subroutine topologies()
    HANDLE(MPI_Comm) :: grid, ring, graph
    HANDLE(MPI_Group) :: world, some
    HANDLE(MPI_Datatype) :: types(4)
    integer :: dims(2), coords(2), got(4), sources, targets, ranges(3, 1), n
    logical :: periods(2), weighted
    call MPI_Cart_create(MPI_COMM_WORLD, 2, [ranks, 1], [.true., .false.], .false., grid, e)
    call MPI_Cart_get(grid, 2, dims, periods, coords, e)
    call show('grid', [dims, merge(1, 0, periods), coords])
    types = MPI_INTEGER
    got = -1
    call MPI_Cart_sub(grid, [.true., .false.], ring, e)
    call MPI_Neighbor_alltoallw([1, 2] + 10 * rank, [1, 1], [0_ak, 4_ak], types, got, [1, 1], [12_ak, 4_ak], types, ring, e)
    call show('neighbours', got)
    call MPI_Dist_graph_create_adjacent(MPI_COMM_WORLD, 1, [left], MPI_UNWEIGHTED, 1, [right], MPI_UNWEIGHTED, &
                                        MPI_INFO_NULL, .false., graph, e)
    call MPI_Dist_graph_neighbors_count(graph, sources, targets, weighted, e)
    call show('unweighted', [sources, targets, merge(1, 0, weighted)])
    call MPI_Dist_graph_create_adjacent(MPI_COMM_WORLD, 0, got, MPI_WEIGHTS_EMPTY, 0, got, MPI_WEIGHTS_EMPTY, &
                                        MPI_INFO_NULL, .false., graph, e)
    call MPI_Dist_graph_neighbors_count(graph, sources, targets, weighted, e)
    call show('empty weights', [sources, targets, merge(1, 0, weighted)])
    call MPI_Comm_group(MPI_COMM_WORLD, world, e)
    ranges(:, 1) = [0, ranks - 1, 2]
    call MPI_Group_range_incl(world, 1, ranges, some, e)
    call MPI_Group_size(some, n, e)
    call show('range', [n])
  end subroutine

  subroutine datatypes()
    HANDLE(MPI_Datatype) :: absolute, sparse, types(3)
    integer, target :: number
    double precision, target :: pair(2)
    integer(ak) :: at(2), lb, extent, addresses(3), position
    integer :: integers(3), counts(4)
    integer(1) :: packed(8)
    call MPI_Get_address(number, at(1), e)
    call MPI_Get_address(pair, at(2), e)
    call MPI_Type_create_struct(2, [1, 2], at, [MPI_INTEGER, MPI_DOUBLE_PRECISION], absolute, e)
    call MPI_Type_commit(absolute, e)
    number = 5 + rank
    pair = [6, 7] + rank
    call MPI_Bcast(MPI_BOTTOM, 1, absolute, 1, MPI_COMM_WORLD, e)
    call MPI_F_sync_reg(number)
    call show('from the bottom', [number, nint(pair)])
    call MPI_Get_address(pair(2), at(1), e)
    call expect('address arithmetic', MPI_Aint_diff(at(1), at(2)) == 8 .and. MPI_Aint_add(at(2), 8_ak) == at(1))
    call MPI_Type_create_hindexed(2, [1, 3], [-8_ak, 16_ak], MPI_REAL, sparse, e)
    call MPI_Type_get_extent(sparse, lb, extent, e)
    call MPI_Type_get_envelope(sparse, counts(1), counts(2), counts(3), counts(4), e)
    addresses = 77
    call MPI_Type_get_contents(sparse, 3, 2, 1, integers, addresses, types, e)
    call expect('contents', counts(4) == MPI_COMBINER_HINDEXED .and. types(1) == MPI_REAL .and. lb == -8)
    call expect('negative displacement', addresses(1) == -8)
    call show('contents', [counts(:3), integers, int(addresses), int(extent)])
    ! Such types describe files.
    call MPI_Type_create_hvector(2, 1, 2_ak**33, MPI_REAL, sparse, e)
    call MPI_Type_get_extent(sparse, lb, extent, e)
    call expect('a stride above 4 GiB', extent == 2_ak**33 + 4)
    call MPI_Type_create_struct(2, [1, 2], [0_ak, 2_ak**34], [MPI_REAL, MPI_REAL], sparse, e)
    call MPI_Type_get_true_extent(sparse, lb, extent, e)
    call expect('a displacement above 4 GiB', extent == 2_ak**34 + 8)
    position = 0
    call MPI_Pack_external('external32  ', [258, 3], 2, MPI_INTEGER, packed, 8_ak, position, e)
    call show('external32', [int(packed), int(position)])
  end subroutine

  subroutine kinds()
    HANDLE(MPI_Datatype) :: datatype
    real(selected_real_kind(12)) :: x(2, 2)
    complex :: z
    integer(selected_int_kind(4)) :: i
    integer :: sizes(3)
    call MPI_Sizeof(x, sizes(1), e)
    call MPI_Sizeof(z, sizes(2), e)
    call MPI_Sizeof(i, sizes(3), e)
    call show('sizes', sizes)
    x = rank
    call MPI_Type_create_f90_real(12, MPI_UNDEFINED, datatype, e)
    call MPI_Allreduce(MPI_IN_PLACE, x, 4, datatype, MPI_SUM, MPI_COMM_WORLD, e)
    call MPI_Type_match_size(MPI_TYPECLASS_REAL, sizes(1), datatype, e)
    call MPI_Allreduce(MPI_IN_PLACE, x, 4, datatype, MPI_SUM, MPI_COMM_WORLD, e)
    i = int(rank, kind(i))
    call MPI_Type_create_f90_integer(4, datatype, e)
    call MPI_Allreduce(MPI_IN_PLACE, i, 1, datatype, MPI_MAX, MPI_COMM_WORLD, e)
    call show('selected kinds', [nint(x(2, 2)), int(i)])
    call expect('clock', MPI_Wtime() >= 0 .and. MPI_Wtick() > 0 .and. MPI_Wtick() < 1)
  end subroutine
end program messages
