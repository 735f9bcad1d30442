! Spawning with argument lists. Each child sends its arguments to its parents' rank 0.
#include "interface.h"

program spawn
  use checks
  implicit none
  HANDLE(MPI_Comm) :: other
  character(len=400) :: command, commands(2)
  character(len=10) :: lists(2, 3)
  integer :: codes(2)

  call start()
  call MPI_Comm_get_parent(other, e)
  if (other /= MPI_COMM_NULL) then
    call report()
    stop
  end if
  call get_command_argument(0, command)
  commands = command
  codes = -1
  call MPI_Comm_spawn(command, [' a b ', 'c    ', '     '], 2, MPI_INFO_NULL, 1, MPI_COMM_WORLD, other, codes, e)
  call expect('error codes', all(codes == MPI_SUCCESS))
  call collect()
  call MPI_Comm_spawn(command, MPI_ARGV_NULL, 1, MPI_INFO_NULL, 0, MPI_COMM_WORLD, other, MPI_ERRCODES_IGNORE, e)
  call collect()
  lists(1, :) = ['one', '   ', '   ']
  lists(2, :) = ['two', '2  ', '   ']
  call MPI_Comm_spawn_multiple(2, commands, lists, [1, 1], [MPI_INFO_NULL, MPI_INFO_NULL], 0, MPI_COMM_WORLD, &
                               other, MPI_ERRCODES_IGNORE, e)
  call collect()
  call MPI_Comm_spawn_multiple(1, commands, MPI_ARGVS_NULL, [1], [MPI_INFO_NULL], 0, MPI_COMM_WORLD, other, codes, e)
  call collect()
  call finish()
contains
  subroutine report()
    character(len=40) :: line, argument
    integer :: i
    line = 'arguments:'
    do i = 1, command_argument_count()
      call get_command_argument(i, argument)
      line = trim(line) // ' <' // trim(argument) // '>'
    end do
    call MPI_Send(line, 40, MPI_CHARACTER, 0, 0, other, e)
    call MPI_Comm_disconnect(other, e)
    call MPI_Finalize(e)
  end subroutine

  subroutine collect()
    character(len=40) :: line
    integer :: children, child
    call MPI_Comm_remote_size(other, children, e)
    do child = 0, merge(children - 1, -1, rank == 0)
      call MPI_Recv(line, 40, MPI_CHARACTER, child, 0, other, MPI_STATUS_IGNORE, e)
      print '(a)', trim(line)
    end do
    call MPI_Comm_disconnect(other, e)
  end subroutine
end program spawn
