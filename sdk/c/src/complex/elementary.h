// The elementary complex functions, with each part of a result accurate to a few ulp. The libc's textbook formulas
// cancel and overflow. The inverse functions follow Kahan, "Branch Cuts for Complex Elementary Functions" (1987), and
// special values follow annex G of the C standard.
#include "precision.h"

#define LN2 ((Real)M_LN2l)
#define HALF_PI ((Real)M_PI_2l)
// Beside a larger number, 1 is negligible.
#define LARGE (1 / LIMIT(EPSILON))
// An integer just below the logarithm of the largest number.
#define MAX_LOG ((int)((LIMIT(MAX_EXP) - 1) * M_LN2))

// An unevaluated sum.
typedef struct {
    Real high, low;
} Wide;

INLINE Wide exact_sum(Real a, Real b)
{
    const Real sum = a + b, part = sum - a;
    return (Wide){sum, (a - (sum - part)) + (b - part)};
}

INLINE Wide exact_square(Real x)
{
    const Real split = x * ((1LL << (LIMIT(MANT_DIG) + 1) / 2) + 1), head = split - (split - x), tail = x - head;
    return (Wide){x * x, head * head - x * x + 2 * head * tail + tail * tail};
}

// x² + y² - 1, without cancellation near the unit circle.
static Real norm_minus_one(Real x, Real y)
{
    const Wide large = exact_square(fmax(fabs(x), fabs(y))), small = exact_square(fmin(fabs(x), fabs(y)));
    const Wide first = exact_sum(large.high, -1), second = exact_sum(first.high, small.high);
    const Wide errors = exact_sum(large.low, small.low);
    return second.high + first.low + errors.high + (second.low + errors.low);
}

INLINE Real larger_part(Complex z) { return fmax(fabs(RE(z)), fabs(IM(z))); }

INLINE Complex swap_parts(Complex z) { return from_parts(IM(z), RE(z)); }

// cos(angle) + i sin(angle).
INLINE Complex direction(Real angle)
{
    Real sine, cosine;
    NAME(sincos)(angle, &sine, &cosine);
    return from_parts(cosine, sine);
}

// factor * exp(x) * z for x > MAX_LOG, where a part of the product can be finite although exp(x) is not.
static Complex times_large_exp(Complex z, Real x, Real factor)
{
    const Real step = exp((Real)MAX_LOG);
    z *= factor * step;
    return x > 2 * MAX_LOG ? z * step * exp(x - 2 * MAX_LOG) : z * exp(x - MAX_LOG);
}

static Real log_modulus(Complex z)
{
    const Real x = RE(z), y = IM(z), size = larger_part(z);
    if (size >= 0.5 && size <= 2 && !isunordered(x, y))
        return log1p(norm_minus_one(x, y)) / 2;
    if (size > LIMIT(MAX) / 2)
        return log(hypot(x / 2, y / 2)) + LN2;
    if (size < LIMIT(MIN))
        return log(hypot(x * LARGE, y * LARGE)) - (LIMIT(MANT_DIG) - 1) * LN2;
    return log(hypot(x, y));
}

static Complex square_root(Complex z)
{
    const Real x = RE(z), y = IM(z), size = larger_part(z);
    if (isinf(y) || z == 0)
        return from_parts(fabs(y), y);
    const Real scale = size > LIMIT(MAX) / 4 ? 0.5 : size < 4 * LIMIT(MIN) ? LARGE : 1, square = scale * scale;
    const Real root = sqrt((fabs(x) * square + hypot(x * square, y * square)) / 2) / scale;
    const Real other = y / (2 * root);
    return x == 0  ? from_parts(root, copysign(root, y))
           : x > 0 ? from_parts(root, other)
                   : from_parts(fabs(other), copysign(root, y));
}

static Complex hyperbolic_sine(Real x, Real y)
{
    if (y == 0)
        return from_parts(sinh(x), y);
    if (!isfinite(y))
        return from_parts(x == 0 || isinf(x) ? x : NAN, NAN);
    const Complex unit = direction(y);
    if (fabs(x) > MAX_LOG)
        return times_large_exp(from_parts(copysign(1, x) * RE(unit), IM(unit)), fabs(x), 0.5);
    return from_parts(sinh(x) * RE(unit), cosh(x) * IM(unit));
}

static Complex hyperbolic_cosine(Real x, Real y)
{
    if (y == 0)
        return from_parts(cosh(x), copysign(1, x) * y);
    if (!isfinite(y))
        return from_parts(isinf(x) ? INFINITY : NAN, x == 0 ? 0 : NAN);
    const Complex unit = direction(y);
    if (fabs(x) > MAX_LOG)
        return times_large_exp(from_parts(RE(unit), copysign(1, x) * IM(unit)), fabs(x), 0.5);
    return from_parts(cosh(x) * RE(unit), sinh(x) * IM(unit));
}

static Complex hyperbolic_tangent(Real x, Real y)
{
    if (y == 0)
        return from_parts(tanh(x), y);
    if (!isfinite(y))
        return isinf(x) ? from_parts(copysign(1, x), copysign(0, y)) : from_parts(x == 0 ? x : NAN, NAN);
    const Complex unit = direction(y);
    if (fabs(x) > LIMIT(MANT_DIG))
        return from_parts(copysign(1, x), 4 * RE(unit) * IM(unit) * exp(-2 * fabs(x)));
    const Real sine = sinh(x), divisor = sine * sine + RE(unit) * RE(unit);
    return from_parts(sine * cosh(x) / divisor, RE(unit) * IM(unit) / divisor);
}

static Complex inverse_sine(Complex z)
{
    const Real x = RE(z), y = IM(z);
    if (x == 0)
        return from_parts(x, asinh(y));
    if (larger_part(z) > LARGE)
        return from_parts(atan2(x, fabs(y)), copysign(log_modulus(z) + LN2, y));
    const Complex a = square_root(from_parts(1 - x, -y)), b = square_root(from_parts(1 + x, y));
    return from_parts(atan2(x, RE(a) * RE(b) - IM(a) * IM(b)), asinh(RE(a) * IM(b) - IM(a) * RE(b)));
}

static Complex inverse_cosine(Complex z)
{
    const Real x = RE(z), y = IM(z);
    if (x == 0)
        return from_parts(HALF_PI, -asinh(y));
    if (larger_part(z) > LARGE)
        return from_parts(atan2(fabs(y), x), -copysign(log_modulus(z) + LN2, y));
    const Complex a = square_root(from_parts(1 - x, -y)), b = square_root(from_parts(1 + x, y));
    return from_parts(2 * atan2(RE(a), RE(b)), asinh(IM(a) * RE(b) - RE(a) * IM(b)));
}

static Complex inverse_hyperbolic_tangent(Complex z)
{
    const Real x = RE(z), y = IM(z), distance = 1 - fabs(x);
    if (isinf(x) || isinf(y))
        return from_parts(copysign(0, x), isnan(y) ? y : copysign(HALF_PI, y));
    if (isunordered(x, y))
        return from_parts(x == 0 ? x : NAN, NAN);
    if (larger_part(z) > LARGE) {
        const Real half_modulus = hypot(x / 2, y / 2);
        return from_parts(x / 4 / half_modulus / half_modulus, copysign(HALF_PI, y));
    }
    const Real real = distance == 0 && fabs(y) < LIMIT(EPSILON)
                          ? (LN2 - log(fabs(y))) / 2
                          : log1p(4 * fabs(x) / (distance * distance + y * y)) / 4;
    // Unlike a negation, the subtraction yields +0 on the unit circle.
    return from_parts(copysign(real, x), atan2(2 * y, 0 - norm_minus_one(x, y)) / 2);
}

REPLACEMENT Complex NAME(cexp)(Complex z)
{
    const Real x = RE(z), y = IM(z);
    if (y == 0)
        return from_parts(exp(x), y);
    if (isinf(x) && !isfinite(y))
        return x < 0 ? from_parts(0, copysign(0, y)) : from_parts(x, NAN);
    return x > MAX_LOG ? times_large_exp(direction(y), x, 1) : direction(y) * exp(x);
}

REPLACEMENT Complex NAME(cacosh)(Complex z)
{
    const Complex angle = inverse_cosine(z);
    return from_parts(fabs(IM(angle)), copysign(RE(angle), IM(z)));
}

REPLACEMENT Complex NAME(clog)(Complex z) { return from_parts(log_modulus(z), atan2(IM(z), RE(z))); }
REPLACEMENT Complex NAME(csqrt)(Complex z) { return square_root(z); }
REPLACEMENT Complex NAME(csinh)(Complex z) { return hyperbolic_sine(RE(z), IM(z)); }
REPLACEMENT Complex NAME(ccosh)(Complex z) { return hyperbolic_cosine(RE(z), IM(z)); }
REPLACEMENT Complex NAME(ctanh)(Complex z) { return hyperbolic_tangent(RE(z), IM(z)); }
REPLACEMENT Complex NAME(csin)(Complex z) { return swap_parts(hyperbolic_sine(IM(z), RE(z))); }
REPLACEMENT Complex NAME(ccos)(Complex z) { return hyperbolic_cosine(-IM(z), RE(z)); }
REPLACEMENT Complex NAME(ctan)(Complex z) { return swap_parts(hyperbolic_tangent(IM(z), RE(z))); }
REPLACEMENT Complex NAME(casin)(Complex z) { return inverse_sine(z); }
REPLACEMENT Complex NAME(cacos)(Complex z) { return inverse_cosine(z); }
REPLACEMENT Complex NAME(catan)(Complex z) { return swap_parts(inverse_hyperbolic_tangent(swap_parts(z))); }
REPLACEMENT Complex NAME(casinh)(Complex z) { return swap_parts(inverse_sine(swap_parts(z))); }
REPLACEMENT Complex NAME(catanh)(Complex z) { return inverse_hyperbolic_tangent(z); }
