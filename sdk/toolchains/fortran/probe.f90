! Set-up compiles this to verify that target.c takes effect. A condition that does not hold selects an invalid kind, and
! the size of the automatic array must reach malloc with 64 bits.
subroutine probe(n)
  type :: callback
    procedure(), pointer, nopass :: run
  end type
  type(callback) :: sample
  pointer(address, pointee)
  integer(merge(4, -1, selected_real_kind(1) == 4 .and. selected_real_kind(30) == 16)) :: real_kinds
  integer(merge(4, -1, storage_size(sample) == 8 * POINTER_BYTES)) :: procedure_pointer_size
  integer(merge(4, -1, kind(address) == 8)) :: cray_pointer_size
  integer(8) :: n
  real :: values(n)
  call fill(values)
end subroutine
