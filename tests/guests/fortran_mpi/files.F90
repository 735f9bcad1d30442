! MPI-IO, with a user-defined data representation, which Open MPI lacks.
#include "interface.h"

module representation
  use checks
  implicit none
contains
  ! Adds `extra_state` to each integer, and stores it in 8 bytes.
#ifdef F08
  subroutine encode(memory_at, datatype, count, file_at, position, extra_state, ierror)
    type(c_ptr), value :: memory_at, file_at
    integer, pointer :: memory(:)
    integer(8), pointer :: file(:)
#else
  subroutine encode(memory, datatype, count, file, position, extra_state, ierror)
    integer :: memory(*)
    integer(8) :: file(*)
#endif
    HANDLE(MPI_Datatype) :: datatype
    integer :: count, ierror
    integer(ok) :: position
    integer(ak) :: extra_state
#ifdef F08
    call c_f_pointer(memory_at, memory, [position + count])
    call c_f_pointer(file_at, file, [count])
#endif
    file(:count) = memory(position + 1:position + count) + extra_state
    ierror = MPI_SUCCESS
  end subroutine

  subroutine file_extent(datatype, extent, extra_state, ierror)
    HANDLE(MPI_Datatype) :: datatype
    integer(ak) :: extent, extra_state
    integer :: ierror
    extent = 8
    ierror = MPI_SUCCESS
  end subroutine
end module representation

program files
  use representation
  implicit none
  HANDLE(MPI_File) :: file
  HANDLE(MPI_Datatype) :: column, etype, filetype
  STATUS_OF(status)
  character(len=MPI_MAX_DATAREP_STRING) :: datarep
  character(len=30) :: name = 'numbers.dat'
  integer :: got(6), n
  integer(ok) :: bytes, displacement
  integer(ak) :: extent
  integer(8) :: encoded(2)
  logical :: flag

  call start()
  call MPI_File_open(MPI_COMM_WORLD, name, MPI_MODE_RDONLY, MPI_INFO_NULL, file, n)
  call expect('a missing file', class_of(n) == MPI_ERR_NO_SUCH_FILE)
  call MPI_File_open(MPI_COMM_WORLD, name, MPI_MODE_CREATE + MPI_MODE_RDWR, MPI_INFO_NULL, file, e)
  call MPI_Type_create_subarray(2, [ranks, 2], [1, 2], [rank, 0], MPI_ORDER_FORTRAN, MPI_INTEGER, column, e)
  call MPI_Type_commit(column, e)
  call MPI_File_set_view(file, 8_ok, MPI_INTEGER, column, 'native ', MPI_INFO_NULL, e)
  call MPI_File_write_all(file, [rank, 10 + rank], 2, MPI_INTEGER, status, e)
  call MPI_Get_count(status, MPI_INTEGER, n, e)
  call MPI_File_get_view(file, displacement, etype, filetype, datarep, e)
  call expect('the view', datarep == 'native' .and. displacement == 8 .and. n == 2)
  call MPI_File_sync(file, e)
  call MPI_Barrier(MPI_COMM_WORLD, e)
  call MPI_File_sync(file, e)
  call MPI_File_set_view(file, 0_ok, MPI_INTEGER, MPI_INTEGER, 'native', MPI_INFO_NULL, e)
  call MPI_File_read_at_all_begin(file, 2_ok, got, 6, MPI_INTEGER, e)
  call MPI_File_read_at_all_end(file, got, MPI_STATUS_IGNORE, e)
  call MPI_File_get_size(file, bytes, e)
  call MPI_File_get_type_extent(file, MPI_DOUBLE_PRECISION, extent, e)
  call MPI_File_set_atomicity(file, .true., e)
  call MPI_File_get_atomicity(file, flag, e)
  call show('read', [got, int(bytes), int(extent), merge(1, 0, flag)])
#ifdef FAASM
  call MPI_Register_datarep('wide ', MPI_CONVERSION_FN_NULL, encode, file_extent, 2_ak**33, e)
  call MPI_File_set_view(file, 16_ok * rank, MPI_INTEGER, MPI_INTEGER, 'wide', MPI_INFO_NULL, e)
  call MPI_File_write(file, [rank, 7], 2, MPI_INTEGER, MPI_STATUS_IGNORE, e)
  call MPI_File_set_view(file, 16_ok * rank, MPI_BYTE, MPI_BYTE, 'native', MPI_INFO_NULL, e)
  call MPI_File_read(file, encoded, 16, MPI_BYTE, MPI_STATUS_IGNORE, e)
  call expect('a data representation', all(encoded == [rank, 7] + 2_8**33))
#endif
  call MPI_File_close(file, e)
  call MPI_Barrier(MPI_COMM_WORLD, e)
  if (rank == 0) call MPI_File_delete(name, MPI_INFO_NULL, e)
  call expect('closed and deleted', file == MPI_FILE_NULL .and. e == MPI_SUCCESS)
  call finish()
end program files
