// Division of `double complex` and `float complex` numbers.
#include "division.h"

REPLACEMENT Complex __divdc3(Real a, Real b, Real c, Real d) { return divide(a, b, c, d); }

// The products are exact in double precision.
REPLACEMENT float complex __divsc3(float a, float b, float c, float d)
{
    const Real norm = (Real)c * c + (Real)d * d;
    const Complex dividend = times_conjugate(a, b, c, d);
    const Real x = RE(dividend) / norm, y = IM(dividend) / norm;
    return UNLIKELY(isnan(x) && isnan(y)) ? divide_extremes(a, b, c, d) : from_parts(x, y);
}
