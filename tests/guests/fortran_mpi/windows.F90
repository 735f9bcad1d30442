! One-sided communication, and the forms in which memory is returned.
#include "interface.h"

program windows
  use checks
  implicit none
  call start()
  call allocated_window()
  call dynamic_window()
#ifndef F08
  call cray_pointer()
#endif
  call finish()
contains
  subroutine allocated_window()
    HANDLE(MPI_Win) :: win
    type(c_ptr) :: base(2)
    integer, pointer :: memory(:)
    integer, target :: old, mine
    integer(ak) :: value, address
    integer :: key, n
    character(len=MPI_MAX_OBJECT_NAME) :: name
    logical :: flag
    base(2) = c_null_ptr
    call MPI_Win_allocate(16_ak, 4, MPI_INFO_NULL, MPI_COMM_WORLD, base(1), win, e)
    call c_f_pointer(base(1), memory, [4])
    memory = 100
    mine = rank + 1
    call MPI_Win_fence(0, win, e)
    call MPI_Put(mine, 1, MPI_INTEGER, right, 1_ak, 1, MPI_INTEGER, win, e)
    call MPI_Accumulate(mine, 1, MPI_INTEGER, 0, 2_ak, 1, MPI_INTEGER, MPI_SUM, win, e)
    call MPI_Fetch_and_op(mine, old, MPI_INTEGER, left, 3_ak, MPI_REPLACE, win, e)
    call MPI_Win_fence(0, win, e)
    call show('window', [memory, old])
    call MPI_Get_address(memory(1), address, e)
    call MPI_Win_get_attr(win, MPI_WIN_BASE, value, flag, e)
    call expect('MPI_WIN_BASE', flag .and. value == address)
    call MPI_Win_get_attr(win, MPI_WIN_SIZE, value, flag, e)
    call expect('MPI_WIN_SIZE', flag .and. value == 16)
    call MPI_Win_get_attr(win, MPI_WIN_DISP_UNIT, value, flag, e)
    call expect('MPI_WIN_DISP_UNIT', flag .and. value == 4)
    call MPI_Win_get_attr(win, MPI_WIN_CREATE_FLAVOR, value, flag, e)
    call expect('MPI_WIN_CREATE_FLAVOR', flag .and. value == MPI_WIN_FLAVOR_ALLOCATE)
    call MPI_Win_create_keyval(MPI_WIN_DUP_FN, MPI_WIN_NULL_DELETE_FN, key, 0_ak, e)
    call MPI_Win_set_attr(win, key, -2_ak**40, e)
    call MPI_Win_get_attr(win, key, value, flag, e)
    call MPI_Win_set_name(win, 'halo ', e)
    call MPI_Win_get_name(win, name, n, e)
#if defined(FAASM) || !defined(F08)
    call expect('an attribute and a name', value == -2_ak**40 .and. name == 'halo' .and. n == 4)
#endif
    call MPI_Win_free(win, e)
    call MPI_Win_allocate_shared(8_ak, 4, MPI_INFO_NULL, MPI_COMM_SELF, base(1), win, e)
    call MPI_Win_shared_query(win, 0, value, n, base(2), e)
    call expect('a shared window', value == 8 .and. n == 4 .and. c_associated(base(1), base(2)))
    call MPI_Win_free(win, e)
  end subroutine

  subroutine dynamic_window()
    HANDLE(MPI_Win) :: win
    integer, target :: exposed(2), got
    integer(ak) :: addresses(ranks)
    exposed = [rank, 50 + rank]
    call MPI_Win_create_dynamic(MPI_INFO_NULL, MPI_COMM_WORLD, win, e)
    call MPI_Win_attach(win, exposed, 8_ak, e)
    call MPI_Get_address(exposed, addresses(rank + 1), e)
    call MPI_Allgather(MPI_IN_PLACE, 0, MPI_DATATYPE_NULL, addresses, 1, MPI_AINT, MPI_COMM_WORLD, e)
    call MPI_Win_lock(MPI_LOCK_SHARED, right, 0, win, e)
    call MPI_Get(got, 1, MPI_INTEGER, right, MPI_Aint_add(addresses(right + 1), 4_ak), 1, MPI_INTEGER, win, e)
    call MPI_Win_unlock(right, win, e)
    call show('dynamic', [got])
    call MPI_Barrier(MPI_COMM_WORLD, e)
    call MPI_Win_detach(win, exposed, e)
    call MPI_Win_free(win, e)
  end subroutine

#ifndef F08
  subroutine cray_pointer()
    integer :: numbers(10)
    pointer (at, numbers)
    integer(ak) :: address
    at = -1
    call MPI_Alloc_mem(40_ak, MPI_INFO_NULL, at, e)
    numbers = rank
    call MPI_Get_address(numbers, address, e)
    call show('Cray pointer', [sum(numbers), merge(1, 0, address == at)])
    call MPI_Free_mem(numbers, e)
  end subroutine
#endif
end program windows
