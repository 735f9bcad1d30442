// Division of complex numbers by Smith's method (1962), which gcc also uses. The compiler's runtime library scales
// every divisor, which is slow, and no dividend, which overflows.
#include "precision.h"

// A product or quotient of three numbers between this and its reciprocal is a normal number.
#ifdef LONG_DOUBLE
#define MAX_MODERATE 0x1p5460L
#else
#define MAX_MODERATE 0x1p340
#endif

// fraction * 2^exponent, which can neither overflow nor underflow.
typedef struct {
    Real fraction;
    int exponent;
} Scaled;

// x * 2^exponent. Unlike scalbn, an operator must not set errno on overflow or underflow.
static Real scale(Real x, int exponent)
{
    const int step = (exponent < 0 ? -1 : 1) * LIMIT(MAX_EXP) / 2;
    x *= scalbn((Real)1, exponent % step);
    for (int count = exponent / step; count > 0; count--)
        x *= scalbn((Real)1, step);
    return x;
}

static Scaled product(Real a, Real b)
{
    int a_exponent, b_exponent;
    const Real fraction = frexp(a, &a_exponent) * frexp(b, &b_exponent);
    return (Scaled){fraction, a_exponent + b_exponent};
}

static Scaled sum(Scaled a, Scaled b)
{
    const int exponent = b.fraction == 0 || (a.fraction != 0 && a.exponent > b.exponent) ? a.exponent : b.exponent;
    return (Scaled){scale(a.fraction, a.exponent - exponent) + scale(b.fraction, b.exponent - exponent), exponent};
}

static Real quotient(Scaled a, Scaled b) { return scale(a.fraction / b.fraction, a.exponent - b.exponent); }

static Real sign_if_infinite(Real x) { return copysign(isinf(x) ? 1 : 0, x); }

static Complex times_conjugate(Real a, Real b, Real c, Real d) { return from_parts(a * c + b * d, b * c - a * d); }

// Zeros and infinities behave as annex G of the C standard specifies.
NOINLINE Complex divide_extremes(Real a, Real b, Real c, Real d)
{
    const int has_finite_dividend = isfinite(a) && isfinite(b), has_finite_divisor = isfinite(c) && isfinite(d);
    if (c == 0 && d == 0)
        return from_parts(a, b) * copysign(INFINITY, c);
    if ((isinf(a) || isinf(b)) && has_finite_divisor)
        return times_conjugate(sign_if_infinite(a), sign_if_infinite(b), c, d) * (Real)INFINITY;
    if (has_finite_dividend && (isinf(c) || isinf(d)))
        return times_conjugate(a / 2, b / 2, sign_if_infinite(c), sign_if_infinite(d)) * (Real)0;
    if (!has_finite_dividend || !has_finite_divisor)
        return from_parts(NAN, NAN);
    const Scaled norm = sum(product(c, c), product(d, d));
    const Real x = quotient(sum(product(a, c), product(b, d)), norm);
    const Real y = quotient(sum(product(b, c), product(-a, d)), norm);
    return from_parts(x, y);
}

INLINE int is_too_small(Real x) { return UNLIKELY(fabs(x) < 1 / MAX_MODERATE) && x != 0; }

// (a + bi) / (c + di).
INLINE Complex divide(Real a, Real b, Real c, Real d)
{
    const Real size = fabs(c) + fabs(d);
    if (UNLIKELY(!(fabs(a) + fabs(b) + size < MAX_MODERATE) || size == 0 || is_too_small(a) || is_too_small(b) ||
                 is_too_small(c) || is_too_small(d)))
        return divide_extremes(a, b, c, d);
    if (fabs(c) < fabs(d)) {
        const Real ratio = c / d, divisor = c * ratio + d;
        return from_parts((a * ratio + b) / divisor, (b * ratio - a) / divisor);
    }
    const Real ratio = d / c, divisor = d * ratio + c;
    return from_parts((b * ratio + a) / divisor, (b - a * ratio) / divisor);
}
