! Quadruple precision, to 29 digits.
program quad
  implicit none
  real(16), volatile :: q = 0.7_16, large = 123.456_16, small = 1e-20_16
  complex(16), volatile :: z = (0.7_16, -0.4_16)
  real(16) :: a(2, 2), table(3) = [0.1_16, -1e-4000_16, -0.0_16], same(2) = 0.3_16
  complex(16) :: pairs(2) = [(0.1_16, 0.2_16), (0.3_16, 1e4000_16)]
  integer, volatile :: i = 5
  character(60) :: text
  character(*), parameter :: form = '(2es40.28e4)'

  print form, q/3, q*q - 1, sqrt(q), q**i, q**(-i), abs(-q), sign(q, -q), max(q, large), mod(large, q), hypot(q, large)
  print form, sin(q), cos(large), tan(q), asin(q), acos(q), atan(large), atan2(q, -large)
  print form, exp(q), exp(-large), exp(large*80), log(q), log(large), log(1 + small), log10(large), q**large, (-q)**3.0_16
  print form, sinh(q), sinh(small), sinh(-large), cosh(q), tanh(q), tanh(small), tanh(large)
  print form, asinh(q), asinh(-small), asinh(large), acosh(large), acosh(1 + small), atanh(q), atanh(small)
  print form, aint(large), anint(large), fraction(large), scale(q, i), spacing(q), nearest(q, 1.0_16) - q
  print '(*(i0,1x))', nint(large), nint(-large*1e10_16, 8), floor(-large), ceiling(large), exponent(large)
  print form, z*z, z/conjg(z), sqrt(z), sqrt(-z), exp(z), log(z), z**i, z**z, sin(z), cos(z), sinh(z), cosh(z), tan(z), tanh(z)
  print form, abs(z), halve(z), table, same, pairs, huge(q)
  a = reshape([q, large, small, -q], [2, 2])
  print form, sum(a), maxval(a), matmul(a, a), dot_product(a(:, 1), a(:, 2)), norm2(a), sum([z, z])
  text = '1.2345678901234567890123456789012e-4000'
  read (text, *) a(1, 1)
  print form, a(1, 1)
contains
  complex(16) function halve(x)
    complex(16), intent(in) :: x
    halve = x/2
  end function
end program
