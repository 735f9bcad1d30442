// The intrinsic functions for real(16) and complex(16). The libc computes exponentials, logarithms and what depends on
// them only in double precision, so those are implemented here. A function that is missing is a compile error.
#include <complex.h>
#include <math.h>
#include <stdint.h>

typedef long double quad;
typedef long double complex complex_quad;

#define FUNCTION(name) _FortranA##name##F128

// The natural logarithm of 2, split so that multiples of the first part are exact.
static const quad LN2_HIGH = 0x1.62e42fefa39ef35793c7p-1L, LN2_LOW = 0x1.9cc01f97b57a079a193394c5b16cp-83L;
static const quad LN10 = 2.302585092994045684017991454684364208L;
// Beyond this, the exponential function overflows or underflows.
static const quad EXP_LIMIT = 12000;

// A number with twice the precision, as an unevaluated sum.
struct wide {
    quad high, low;
};

static struct wide exact_sum(quad a, quad b)
{
    const quad sum = a + b, part = sum - a;
    return (struct wide){sum, (a - (sum - part)) + (b - part)};
}

// Dekker's product.
static struct wide exact_product(quad a, quad b)
{
    const quad splitter = 0x1p57L + 1, product = a * b;
    const quad a1 = a * splitter - (a * splitter - a), a2 = a - a1;
    const quad b1 = b * splitter - (b * splitter - b), b2 = b - b1;
    return (struct wide){product, a1 * b1 - product + a1 * b2 + a2 * b1 + a2 * b2};
}

// exp(x) - 1 for |x| <= 0.35, by Taylor's series.
static quad small_expm1(quad x)
{
    quad sum = 0;
    for (int n = 26; n >= 2; n--)
        sum = (1 + sum) * x / n;
    return x + x * sum;
}

// exp(x.high + x.low) * 2^scale.
static quad scaled_exp(struct wide x, int scale)
{
    if (!(fabsl(x.high) < EXP_LIMIT))
        return x.high < 0 ? 0 : x.high * INFINITY;
    const int n = (int)rint((double)x.high / M_LN2);
    return scalbnl(1 + small_expm1(x.high - n * LN2_HIGH + (x.low - n * LN2_LOW)), n + scale);
}

static quad quad_exp(quad x) { return scaled_exp((struct wide){x, 0}, 0); }
static quad quad_expm1(quad x) { return fabsl(x) <= 0.35L ? small_expm1(x) : quad_exp(x) - 1; }

// The logarithm of a positive finite number, from log(m) = 2 atanh((m - 1) / (m + 1)).
static struct wide wide_log(quad x)
{
    int exponent;
    quad m = frexpl(x, &exponent), series = 0;
    if (m < M_SQRT1_2) {
        m *= 2;
        exponent--;
    }
    const struct wide divisor = exact_sum(m, 1);
    const quad s = (m - 1) / divisor.high;
    const struct wide back = exact_product(s, divisor.high);
    const quad s_low = (m - 1 - back.high - back.low - s * divisor.low) / divisor.high;
    for (int n = 49; n >= 3; n -= 2)
        series = (series + 1.0L / n) * (s * s);
    const struct wide head = exact_sum(exponent * LN2_HIGH, 2 * s);
    return exact_sum(head.high, head.low + 2 * (s_low + s * series) + exponent * LN2_LOW);
}

static quad quad_log(quad x) { return x > 0 && x < INFINITY ? wide_log(x).high : x > 0 ? x : log(x < 0 ? -1 : x); }

static quad quad_log1p(quad x)
{
    const struct wide sum = exact_sum(1, x);
    return sum.high > 0 && x < INFINITY ? quad_log(sum.high) + sum.low / sum.high : quad_log(sum.high);
}

quad FUNCTION(Exp)(quad x) { return quad_exp(x); }
quad FUNCTION(Log)(quad x) { return quad_log(x); }

quad FUNCTION(Log10)(quad x)
{
    if (!(x > 0 && x < INFINITY))
        return quad_log(x);
    // The second step makes the result exact for powers of ten.
    const struct wide logarithm = wide_log(x), ten = wide_log(10);
    const quad first = logarithm.high / LN10;
    const struct wide back = exact_product(first, ten.high);
    return first + (logarithm.high - back.high - back.low + logarithm.low - first * ten.low) / LN10;
}

quad FUNCTION(Pow)(quad x, quad y)
{
    if (y == 0 || x == 1)
        return 1;
    const int is_integer = truncl(y) == y;
    if (isnan(x) || isnan(y) || (x < 0 && isfinite(x) && !is_integer))
        return NAN;
    const quad sign = signbit(x) && is_integer && truncl(y / 2) != y / 2 ? -1 : 1, base = fabsl(x);
    if (base == 1)
        return sign;
    if (base == 0 || isinf(base) || fabsl(y) > 0x1p200L)
        return sign * ((base > 1) == (y > 0) ? INFINITY : 0);
    const struct wide logarithm = wide_log(base), product = exact_product(y, logarithm.high);
    return sign * scaled_exp((struct wide){product.high, product.low + y * logarithm.low}, 0);
}

quad FUNCTION(Sinh)(quad x)
{
    if (!(fabsl(x) < 50))
        return copysignl(scaled_exp((struct wide){fabsl(x), 0}, -1), x);
    const quad t = quad_expm1(fabsl(x));
    return copysignl((t + t / (t + 1)) / 2, x);
}

quad FUNCTION(Cosh)(quad x)
{
    const quad half = scaled_exp((struct wide){fabsl(x), 0}, -1);
    return half + 0.25L / half;
}

quad FUNCTION(Tanh)(quad x)
{
    const quad t = quad_expm1(-2 * fabsl(x));
    return copysignl(t / (t + 2), x);
}

quad FUNCTION(Asinh)(quad x)
{
    const quad a = fabsl(x);
    return copysignl(a > 0x1p60L ? quad_log(a) + quad_log(2) : quad_log1p(a + a * a / (1 + sqrtl(1 + a * a))), x);
}

quad FUNCTION(Acosh)(quad x)
{
    const quad t = x - 1;
    return x < 1 ? NAN : x > 0x1p60L ? quad_log(x) + quad_log(2) : quad_log1p(t + sqrtl(t * (t + 2)));
}

quad FUNCTION(Atanh)(quad x) { return copysignl(quad_log1p(2 * fabsl(x) / (1 - fabsl(x))) / 2, x); }

quad FUNCTION(Sqrt)(quad x) { return sqrtl(x); }
quad FUNCTION(Sin)(quad x) { return sinl(x); }
quad FUNCTION(Cos)(quad x) { return cosl(x); }
quad FUNCTION(Tan)(quad x) { return tanl(x); }
quad FUNCTION(Asin)(quad x) { return asinl(x); }
quad FUNCTION(Acos)(quad x) { return acosl(x); }
quad FUNCTION(Atan)(quad x) { return atanl(x); }
quad FUNCTION(Atan2)(quad y, quad x) { return atan2l(y, x); }
quad FUNCTION(Hypot)(quad x, quad y) { return hypotl(x, y); }
quad FUNCTION(Fma)(quad x, quad y, quad z) { return fmal(x, y, z); }
quad FUNCTION(Ceil)(quad x) { return ceill(x); }
quad FUNCTION(Floor)(quad x) { return floorl(x); }
quad FUNCTION(Trunc)(quad x) { return truncl(x); }
quad FUNCTION(Round)(quad x) { return roundl(x); }
int32_t FUNCTION(Lround)(quad x) { return (int32_t)roundl(x); }
int64_t FUNCTION(Llround)(quad x) { return (int64_t)roundl(x); }
quad FUNCTION(CAbs)(complex_quad z) { return hypotl(creall(z), cimagl(z)); }

complex_quad FUNCTION(CSqrt)(complex_quad z)
{
    const quad x = creall(z), y = cimagl(z), root = sqrtl(fabsl(x) / 2 + hypotl(x / 2, y / 2));
    const quad other = root == 0 ? 0 : fabsl(y) / (2 * root);
    return x >= 0 ? CMPLXL(root, copysignl(other, y)) : CMPLXL(other, copysignl(root, y));
}

complex_quad FUNCTION(CExp)(complex_quad z)
{
    const quad size = quad_exp(creall(z));
    return CMPLXL(size * cosl(cimagl(z)), cimagl(z) == 0 ? cimagl(z) : size * sinl(cimagl(z)));
}

complex_quad FUNCTION(CLog)(complex_quad z)
{
    const quad x = creall(z), y = cimagl(z), size = hypotl(x, y);
    if (!(size > 0.5L && size < 2))
        return CMPLXL(quad_log(size), atan2l(y, x));
    // Near the unit circle, the rounding of the size would dominate its logarithm.
    const struct wide xx = exact_product(x, x), yy = exact_product(y, y), sum = exact_sum(xx.high, yy.high);
    return CMPLXL(quad_log1p(sum.high - 1 + (sum.low + xx.low + yy.low)) / 2, atan2l(y, x));
}

complex_quad FUNCTION(CPow)(complex_quad z, complex_quad power)
{
    return power == 0 ? 1 : z == 0 && creall(power) > 0 ? 0 : FUNCTION(CExp)(power * FUNCTION(CLog)(z));
}

complex_quad FUNCTION(CSinh)(complex_quad z)
{
    return CMPLXL(FUNCTION(Sinh)(creall(z)) * cosl(cimagl(z)), FUNCTION(Cosh)(creall(z)) * sinl(cimagl(z)));
}

complex_quad FUNCTION(CCosh)(complex_quad z)
{
    return CMPLXL(FUNCTION(Cosh)(creall(z)) * cosl(cimagl(z)), FUNCTION(Sinh)(creall(z)) * sinl(cimagl(z)));
}

complex_quad FUNCTION(CTanh)(complex_quad z)
{
    const quad x = creall(z), sine = sinl(cimagl(z)), cosine = cosl(cimagl(z)), sinh = FUNCTION(Sinh)(x);
    if (fabsl(x) > 50)
        return CMPLXL(copysignl(1, x), 4 * sine * cosine * quad_exp(-2 * fabsl(x)));
    const quad divisor = sinh * sinh + cosine * cosine;
    return CMPLXL(sinh * FUNCTION(Cosh)(x) / divisor, sine * cosine / divisor);
}

static complex_quad times_i(complex_quad z) { return CMPLXL(-cimagl(z), creall(z)); }

complex_quad FUNCTION(CSin)(complex_quad z) { return -times_i(FUNCTION(CSinh)(times_i(z))); }
complex_quad FUNCTION(CCos)(complex_quad z) { return FUNCTION(CCosh)(times_i(z)); }
complex_quad FUNCTION(CTan)(complex_quad z) { return -times_i(FUNCTION(CTanh)(times_i(z))); }
