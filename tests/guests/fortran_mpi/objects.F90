! Strings, attributes, error handlers and generalized requests.
#include "interface.h"

module callbacks
  use checks
  implicit none
  integer(ak) :: deleted = 0
  integer :: handled = MPI_SUCCESS, events = 0
contains
  subroutine copy(comm, keyval, extra_state, old, new, flag, ierror)
    HANDLE(MPI_Comm) :: comm
    integer :: keyval, ierror
    integer(ak) :: extra_state, old, new
    logical :: flag
    new = old + extra_state
    flag = comm == MPI_COMM_WORLD
    ierror = MPI_SUCCESS
  end subroutine

  subroutine delete(comm, keyval, value, extra_state, ierror)
    HANDLE(MPI_Comm) :: comm
    integer :: keyval, ierror
    integer(ak) :: value, extra_state
    deleted = value
    ierror = MPI_SUCCESS
  end subroutine

  subroutine handler(comm, code)
    HANDLE(MPI_Comm) :: comm
    integer :: code
    if (comm == MPI_COMM_WORLD) handled = code
  end subroutine

  subroutine query(extra_state, status, ierror)
    integer(ak) :: extra_state
    STATUS_OF(status)
    integer :: ierror
    FIELD(status, MPI_TAG) = int(extra_state / 2_ak**32)
    call MPI_Status_set_cancelled(status, .false., ierror)
    call MPI_Status_set_elements(status, MPI_INTEGER, 3, ierror)
  end subroutine

  subroutine release(extra_state, ierror)
    integer(ak) :: extra_state
    integer :: ierror
    events = events + 10
    ierror = MPI_SUCCESS
  end subroutine

  subroutine cancel(extra_state, complete, ierror)
    integer(ak) :: extra_state
    logical :: complete
    integer :: ierror
    events = events + merge(2, 1, complete)
    ierror = MPI_SUCCESS
  end subroutine
end module callbacks

program objects
  use callbacks
  implicit none
  call start()
  call strings()
  call attributes()
  call errors()
  call generalized()
#ifdef FAASM
  call newer_functions()
#endif
  call finish()
contains
  subroutine strings()
    HANDLE(MPI_Info) :: info
    character(len=MPI_MAX_INFO_KEY) :: key
    character(len=MPI_MAX_OBJECT_NAME) :: name
    character(len=12) :: value
    integer :: n
    logical :: flag
    call MPI_Info_create(info, e)
    call MPI_Info_set(info, '  a key  ', '  a value  ', e)
    call MPI_Info_get_nthkey(info, 0, key, e)
    call MPI_Info_get_valuelen(info, key, n, flag, e)
    value = repeat('x', 12)
    call MPI_Info_get(info, 'a key', 12, value, flag, e)
    call expect('blanks are stripped', flag .and. key == 'a key' .and. value == 'a value' .and. n == 7)
    call MPI_Info_get(info, 'missing', 12, value, flag, e)
    call expect('a missing key', .not. flag .and. value == 'a value')
    call MPI_Info_set(info, repeat('k', MPI_MAX_INFO_KEY), repeat('v', MPI_MAX_INFO_VAL), e)
    call MPI_Info_get_valuelen(info, repeat('k', MPI_MAX_INFO_KEY), n, flag, e)
    call expect('the longest strings', n == MPI_MAX_INFO_VAL)
    call MPI_Info_free(info, e)
    call MPI_Comm_get_name(MPI_COMM_WORLD, name, n, e)
    call expect('a predefined name', name == 'MPI_COMM_WORLD' .and. n == 14)
    call MPI_Type_get_name(MPI_AINT, name, n, e)
    call expect('the name of a datatype', name == 'MPI_AINT')
#ifdef FAASM
    call MPI_Comm_set_name(MPI_COMM_SELF, ' me  ', e)
    call MPI_Comm_get_name(MPI_COMM_SELF, name, n, e)
    call expect('a name keeps its leading blanks', name == ' me' .and. n == 3)
#endif
  end subroutine

  subroutine attributes()
    HANDLE(MPI_Comm) :: first, second
    HANDLE(MPI_Datatype) :: original, duplicate
    integer :: key, null_key
    integer(ak) :: value, extra_state
    logical :: flag
    call MPI_Comm_get_attr(MPI_COMM_WORLD, MPI_TAG_UB, value, flag, e)
    call expect('MPI_TAG_UB', flag .and. value >= 32767 .and. value <= huge(0))
    call MPI_Comm_get_attr(MPI_COMM_WORLD, MPI_HOST, value, flag, e)
    call expect('MPI_HOST', flag .and. value == MPI_PROC_NULL)
    extra_state = 2_ak**35
    call MPI_Comm_create_keyval(copy, delete, key, extra_state, e)
    call MPI_Comm_create_keyval(MPI_COMM_NULL_COPY_FN, MPI_COMM_NULL_DELETE_FN, null_key, extra_state, e)
    call MPI_Comm_set_attr(MPI_COMM_WORLD, key, 4_ak, e)
    call MPI_Comm_set_attr(MPI_COMM_WORLD, key, -5_ak, e)
    call expect('the replaced value is deleted', deleted == 4)
    call MPI_Comm_set_attr(MPI_COMM_WORLD, null_key, 0_ak, e)
    call MPI_Comm_dup(MPI_COMM_WORLD, first, e)
    call MPI_Comm_dup(first, second, e)
    call MPI_Comm_get_attr(first, key, value, flag, e)
    call expect('the copied value', flag .and. value == 2_ak**35 - 5)
    call MPI_Comm_get_attr(second, key, value, flag, e)
    call expect('the callback declined', .not. flag)
    call MPI_Comm_get_attr(first, null_key, value, flag, e)
    call expect('MPI_COMM_NULL_COPY_FN', .not. flag)
    call MPI_Comm_delete_attr(MPI_COMM_WORLD, key, e)
    call MPI_Comm_free_keyval(key, e)
    call MPI_Comm_free(first, e)
    call expect('a freed key keeps its callback', deleted == 2_ak**35 - 5 .and. key == MPI_KEYVAL_INVALID)
    call MPI_Type_create_keyval(MPI_TYPE_DUP_FN, MPI_TYPE_NULL_DELETE_FN, key, extra_state, e)
    call MPI_Type_contiguous(2, MPI_REAL, original, e)
    call MPI_Type_set_attr(original, key, huge(value), e)
    call MPI_Type_dup(original, duplicate, e)
    call MPI_Type_free(original, e)
    call MPI_Type_get_attr(duplicate, key, value, flag, e)
    call expect('MPI_TYPE_DUP_FN', flag .and. value == huge(value))
  end subroutine

  subroutine errors()
    HANDLE(MPI_Errhandler) :: errhandler
    character(len=MPI_MAX_ERROR_STRING) :: text
    integer :: code, class, n
    call MPI_Comm_create_errhandler(handler, errhandler, e)
    call MPI_Comm_set_errhandler(MPI_COMM_WORLD, errhandler, e)
    call MPI_Errhandler_free(errhandler, e)
    call MPI_Send(rank, 1, MPI_INTEGER, ranks, 0, MPI_COMM_WORLD, code)
    call expect('the handler and ierror', class_of(code) == MPI_ERR_RANK .and. handled == code)
    call MPI_Add_error_class(class, e)
    call MPI_Add_error_code(class, code, e)
    call MPI_Add_error_string(code, 'out of ink   ', e)
    call MPI_Error_string(code, text, n, e)
    call expect('an error string', text == 'out of ink' .and. n == 10)
#ifdef FAASM
    block
      type(c_ptr) :: memory
      call MPI_Alloc_mem(2_ak**32 + 8, MPI_INFO_NULL, memory, code)
      call expect('a size is not truncated', code == MPI_ERR_NO_MEM .and. handled == code)
    end block
#endif
    call MPI_Comm_set_errhandler(MPI_COMM_WORLD, MPI_ERRORS_ARE_FATAL, e)
  end subroutine

  subroutine generalized()
    HANDLE(MPI_Request) :: request
    STATUS_OF(status)
    integer(ak), save :: extra_state = 9 * 2_ak**32
    integer :: n
    call MPI_Grequest_start(query, release, cancel, extra_state, request, e)
    call MPI_Cancel(request, e)
    call MPI_Grequest_complete(request, e)
    call MPI_Wait(request, status, e)
    call MPI_Get_count(status, MPI_INTEGER, n, e)
    call show('generalized', [events, n, FIELD(status, MPI_TAG)])
  end subroutine

#ifdef FAASM
  subroutine newer_functions()
    HANDLE(MPI_Session) :: session
    HANDLE(MPI_Info) :: info
    HANDLE(MPI_Group) :: group
    HANDLE(MPI_Comm) :: comm, shrunk
    character(len=20) :: text
    integer :: n, bits
    logical :: flag, yes, no
    call MPI_Session_init(MPI_INFO_NULL, MPI_ERRORS_RETURN, session, e)
    n = 0
    text = 'unchanged'
    call MPI_Session_get_nth_pset(session, MPI_INFO_NULL, 0, n, text, e)
    call expect('the length of a name', n == len('mpi://WORLD') .and. text == 'unchanged')
    call MPI_Session_get_nth_pset(session, MPI_INFO_NULL, 0, n, text, e)
    call MPI_Group_from_session_pset(session, text, group, e)
    call MPI_Comm_create_from_group(group, 'tag ', MPI_INFO_NULL, MPI_ERRORS_RETURN, comm, e)
    bits = 4 + mod(rank, 2)
    call MPIX_Comm_agree(comm, bits, e)
    call MPIX_Comm_is_revoked(comm, flag, e)
    call MPIX_Comm_shrink(comm, shrunk, e)
    call expect('fault tolerance', bits == 4 .and. .not. flag .and. e == MPI_SUCCESS)
    call MPI_Comm_free(shrunk, e)
    call MPI_Comm_free(comm, e)
    call MPI_Session_finalize(session, e)
    call MPI_Info_create_env(info, e)
    n = 4
    call MPI_Info_get_string(info, 'arch', n, text, flag, e)
    call expect('a truncated value', flag .and. text == 'wasm' .and. n == 6)
    call MPI_Abi_get_fortran_booleans(4, yes, no, flag, e)
    call expect('the logical values', flag .and. yes .and. .not. no)
    call MPI_Abi_get_fortran_info(info, e)
    call MPI_Info_get(info, 'mpi_double_precision_size', 20, text, flag, e)
    call expect('the sizes of types', text == '8')
  end subroutine
#endif
end program objects
