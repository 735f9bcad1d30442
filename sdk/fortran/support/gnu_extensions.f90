! The types of the GNU functions that flang does not know. The compiler driver adds a `use` statement to the procedures
! that need one; see src/cc/fortran/extensions.rs.
module faasm_gnu_extensions
  implicit none
  integer(4), external :: access, fnum, iargc, ierrno, mclock
  integer(8), external :: mclock8, time8
  logical(4), external :: isatty
  real(4), external :: dtime
end module
