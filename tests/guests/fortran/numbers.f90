! Intrinsic functions of every kind of number. The values are volatile, so that none is computed by the compiler.
program numbers
  implicit none
  real, volatile :: s = 0.7
  real(8), volatile :: d = 0.7d0, big = 12345678901.5d0
  complex, volatile :: c = (0.7, -0.4)
  complex(8), volatile :: z = (0.7d0, -0.4d0)
  integer(1), volatile :: byte = -100
  integer(2), volatile :: short = -30000
  integer, volatile :: i = 5
  integer(8), volatile :: k = 5000000000_8
  integer(16), volatile :: wide = 123456789012345678901234567890_16
  character(*), parameter :: single = '(8f11.4)', double = '(6f18.11)'

  print single, sin(s), cos(s), tan(s), asin(s), acos(s), atan(s), atan2(s, -s), sinh(s), cosh(s), tanh(s)
  print single, asinh(s), acosh(1 + s), atanh(s), exp(s), log(s), log10(s), sqrt(s), s**s, s**i, hypot(s, s)
  print single, erf(s), erfc(s), erfc_scaled(s), gamma(s), log_gamma(s), bessel_j0(s), bessel_y1(s), bessel_jn(i, s)
  print double, sin(d), cos(d), tan(d), asin(d), acos(d), atan(d), atan2(d, -d), sinh(d), cosh(d), tanh(d)
  print double, asinh(d), acosh(1 + d), atanh(d), exp(d), log(d), log10(d), sqrt(d), d**d, d**(-i), d**int(i, 8)
  print double, erf(d), erfc(d), gamma(d), log_gamma(d), bessel_j1(d), bessel_y0(d), bessel_jn(0, 2, d)
  print double, mod(big, d*10), modulo(-d, 0.3d0), sign(d, -d), dim(d, 0.2d0), aint(-d*5), anint(-2.5d0*d/d)
  print double, fraction(big), scale(d, i), set_exponent(d, i), rrspacing(s)/1d7, spacing(big), nearest(d, 1d0)
  print '(*(i0,1x))', nint(d*5), nint(-s*5), nint(big, 8), nint(-s*1e10, 8)/100000, floor(-d), ceiling(big, 8), exponent(big)
  print '(*(i0,1x))', nint(0.49999999999999994d0*(d/d)), nint(-2.5*(s/s)), nint(d*100, 1), int(big, 16)
  print single, abs(c), sqrt(c), exp(c), log(c), sin(c), cos(c), tan(c), sinh(c), cosh(c), tanh(c)
  print single, asin(c), acos(c), atan(c), asinh(c), acosh(c), atanh(c), c**c, c**i, c**int(i, 8), c/conjg(c), c**s
  print double, abs(z), sqrt(z), exp(z), log(z), sin(z), cos(z), tan(z), sinh(z), cosh(z), tanh(z)
  print double, asin(z), acos(z), atan(z), asinh(z), acosh(z), atanh(z), z**z, z**i, z**int(i, 8), z/conjg(z), 1/z
  print single, square(c), sum([c, c]), product([c, c]), dot_product([c, c], [c, -2*c]), transfer(bits(c), c)
  print double, sum([z, z]), product([z, z]), dot_product([z, z], [z, -2*z])
  print '(*(i0,1x))', byte/3_1, abs(byte), ishft(byte, -1), shifta(short, 3), mod(short, 7_2), modulo(short, 7_2)
  print '(*(i0,1x))', k*i, k/i, i**i, int(i, 8)**20, popcnt(k), leadz(k), trailz(k), ishftc(k, 40), ibits(k, 30, 4)
  print '(*(i0,1x))', wide*i, wide/k, mod(wide, int(k, 16)), -wide, ishft(wide, 20), popcnt(wide), leadz(wide)
  print '(*(i0,1x))', sum([wide, wide]), maxval([wide, -wide]), modulo(-wide, 1000_16)
  print '(es20.12)', real(wide, 8)
  print '(*(i0,1x))', selected_int_kind(i), selected_int_kind(i*4), selected_real_kind(i + 1), selected_real_kind(i*3), &
    selected_real_kind(i*6), selected_real_kind(5)
contains
  complex function square(x)
    complex, value :: x
    square = x*x
  end function
  integer(8) function bits(x)
    complex, intent(in) :: x
    bits = transfer(x, bits)
  end function
end program
