! Intrinsic functions of huge and tiny arguments, which textbook formulas get wrong. The file includes itself per kind.
#ifndef K
program extremes
  implicit none
#define K 4
#define FORM '(2es14.3e4)'
#include "extremes.F90"
#define K 8
#define FORM '(2es22.11e4)'
#include "extremes.F90"
#define K 16
#define FORM '(2es40.28e4)'
#include "extremes.F90"
end program
#else
  block
    real(K), volatile :: x, large, small
    complex(K), volatile :: z, w
    x = 0.75
    large = huge(x)/1.5
    small = sqrt(tiny(x))/1024
    print FORM, erf(x), erfc(8*x), gamma(30*x), gamma(-5*x), log_gamma(-3*x), (4*x)**(52*x)
    print FORM, asinh(small), asinh(-large), acosh(large), atanh(small), sinh(small), tanh(small)
    print FORM, hypot(large, large), sin(large), mod(large, 7*x)
    z = cmplx(large, x*large, K)
    w = cmplx(x*large, large, K)
    ! gfortran's own division overflows for z/w.
    print FORM, (z*0.25)/(w*0.25), sqrt(z), log(z), asin(z), acos(z), asinh(z), acosh(z), abs(z)
    z = cmplx(small, x*small, K)
    w = cmplx(x*small, small, K)
    print FORM, z/w, sqrt(z - 4), asin(z), acos(z), atan(z), asinh(z), acosh(z), atanh(z), tan(z), abs(z)
    z = cmplx(aint(8*log(huge(x)) + 1)/8, x, K)
    print FORM, exp(z), sinh(z), cosh(z), tanh(z)
  end block
#undef K
#undef FORM
#endif
