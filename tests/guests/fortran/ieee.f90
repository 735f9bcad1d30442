! The parts of the IEEE modules that WebAssembly can support.
program ieee
  use, intrinsic :: ieee_arithmetic
  implicit none
  real(8), volatile :: zero = 0, x = 2.5d0
  real(8) :: nan, inf
  type(ieee_round_type) :: rounding
  type(ieee_status_type) :: status
  logical :: halting

  call ieee_get_status(status)
  call ieee_set_halting_mode(ieee_all, .false.)
  call ieee_set_flag(ieee_all, .false.)
  nan = ieee_value(x, ieee_quiet_nan)
  inf = 1/zero
  print '(*(l2))', ieee_is_nan(nan), ieee_is_nan(zero/zero), ieee_is_finite(inf), ieee_is_negative(-zero), nan == nan, &
    ieee_is_normal(tiny(x)/x), ieee_unordered(x, nan), ieee_class(-inf) == ieee_negative_inf, isnan(nan), &
    ieee_class(real(x, 16)) == ieee_positive_normal, ieee_support_nan(x), ieee_support_rounding(ieee_nearest, x)
  print '(*(f7.3))', ieee_copy_sign(x, -zero), ieee_logb(x*8), nan, -inf
  call ieee_set_rounding_mode(ieee_nearest)
  call ieee_get_rounding_mode(rounding)
  call ieee_get_halting_mode(ieee_overflow, halting)
  print '(2l2)', rounding == ieee_nearest, halting
  call inner
  call inquiries(ieee_up, ieee_invalid)
  call ieee_set_status(status)
contains
  ! Only the native program supports these features.
  subroutine inquiries(mode, flag)
    use, intrinsic :: iso_fortran_env
    use, intrinsic :: ieee_exceptions, only: has_flag => ieee_support_flag
    type(ieee_round_type) :: mode
    type(ieee_flag_type) :: flag
    logical :: down, overflow
    down = ieee_support_rounding(ieee_down, 1.0)
    overflow = ieee_support_flag(ieee_overflow)
    print '(*(l2))', ieee_support_rounding(rounding), index(compiler_version(), 'GCC') > 0 .eqv. [down, overflow, &
      has_flag(flag, x), ieee_support_rounding(x=x, round_value=mode), ieee_support_halting(flag), ieee_support_standard(x), &
      ieee_support_underflow_control(x)]
  end subroutine

  subroutine inner
    use, intrinsic :: ieee_arithmetic
    call ieee_set_rounding_mode(ieee_nearest)
    call ieee_set_halting_mode(ieee_invalid, .false.)
    call ieee_set_flag(ieee_invalid, .false.)
  end subroutine
end program
