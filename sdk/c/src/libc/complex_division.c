// Division of complex numbers by Smith's method (1962), which gcc also uses. The compiler's runtime library scales
// all operands, although few are large or small enough to need it.
#include <math.h>

#include "replace.h"

typedef struct {
    double real, imaginary;
} Complex;

INLINE Complex divide(Complex x, Complex y)
{
    if (fabs(y.real) < fabs(y.imaginary)) {
        const double ratio = y.real / y.imaginary, scale = y.real * ratio + y.imaginary;
        return (Complex){(x.real * ratio + x.imaginary) / scale, (x.imaginary * ratio - x.real) / scale};
    }
    const double ratio = y.imaginary / y.real, scale = y.imaginary * ratio + y.real;
    return (Complex){(x.imaginary * ratio + x.real) / scale, (x.imaginary - x.real * ratio) / scale};
}

// Whether no step of a division of two such numbers can overflow, or lose the larger part to underflow.
INLINE int is_moderate(Complex z)
{
    const double size = fabs(z.real) + fabs(z.imaginary);
    return size > 0x1p-500 && size < 0x1p500;
}

static int is_finite(Complex z) { return isfinite(z.real) && isfinite(z.imaginary); }

static int is_infinite(Complex z) { return isinf(z.real) || isinf(z.imaginary); }

static Complex direction_of_infinity(Complex z)
{
    return (Complex){copysign(isinf(z.real) ? 1 : 0, z.real), copysign(isinf(z.imaginary) ? 1 : 0, z.imaginary)};
}

static Complex times_conjugate(Complex x, Complex y, double factor)
{
    return (Complex){factor * (x.real * y.real + x.imaginary * y.imaginary),
                     factor * (x.imaginary * y.real - x.real * y.imaginary)};
}

static Complex scaled(Complex z, int exponent)
{
    return (Complex){scalbn(z.real, exponent), scalbn(z.imaginary, exponent)};
}

static int exponent_of(Complex z)
{
    int exponent;
    frexp(fmax(fabs(z.real), fabs(z.imaginary)), &exponent);
    return exponent;
}

// Zeros and infinities behave as annex G of the C standard specifies.
NOINLINE Complex divide_extremes(Complex x, Complex y)
{
    if (y.real == 0 && y.imaginary == 0)
        return (Complex){copysign(INFINITY, y.real) * x.real, copysign(INFINITY, y.real) * x.imaginary};
    if (is_infinite(x) && is_finite(y))
        return times_conjugate(direction_of_infinity(x), y, INFINITY);
    if (is_finite(x) && is_infinite(y))
        return times_conjugate((Complex){x.real / 2, x.imaginary / 2}, direction_of_infinity(y), 0);
    if (!is_finite(x) || !is_finite(y))
        return (Complex){NAN, NAN};
    // A large dividend keeps a much smaller part of the quotient from underflowing before it is scaled back.
    const int x_exponent = exponent_of(x) - 1020, y_exponent = exponent_of(y);
    return scaled(divide(scaled(x, -x_exponent), scaled(y, -y_exponent)), x_exponent - y_exponent);
}

REPLACEMENT double _Complex __divdc3(double x_real, double x_imaginary, double y_real, double y_imaginary)
{
    const Complex x = {x_real, x_imaginary}, y = {y_real, y_imaginary};
    const int is_ordinary = is_moderate(y) && (is_moderate(x) || (x_real == 0 && x_imaginary == 0));
    const Complex quotient = LIKELY(is_ordinary) ? divide(x, y) : divide_extremes(x, y);
    return __builtin_complex(quotient.real, quotient.imaginary);
}
