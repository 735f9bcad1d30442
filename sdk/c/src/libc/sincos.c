// Sines and cosines, with an error below one unit in the last place. The two lanes of a vector evaluate both Taylor
// series at once, so no branch depends on the quadrant.
#define _GNU_SOURCE
#include <errno.h>
#include <math.h>

#include "wide.h"

typedef double Pair __attribute__((vector_size(16)));

// An angle is quadrant * pi/2 + head + tail, where the head is at most about pi/4.
typedef struct {
    double head, tail;
    int quadrant;
} Angle;

typedef struct {
    double sine, cosine;
} Point;

// pi/2 in two parts. The first has 33 bits, so its product with a number below MAX_MODERATE is exact.
#define HALF_PI_HEAD 0x1.921fb544p+0
#define HALF_PI_TAIL (0x1.0b4611a6p-34 + 0x1.3198a2e037073p-69)
#define MAX_MODERATE 0x1p20
// Adding this rounds to an integer, which is then in the lowest bits.
#define ROUNDER 0x1.8p52

// The bits of 2/pi, after a word for those before the binary point.
static const uint64_t two_over_pi[] = {
    0x0000000000000000, 0xa2f9836e4e441529, 0xfc2757d1f534ddc0, 0xdb6295993c439041, 0xfe5163abdebbc561,
    0xb7246e3a424dd2e0, 0x06492eea09d1921c, 0xfe1deb1cb129a73e, 0xe88235f52ebb4484, 0xe99c7026b45f7e41,
    0x3991d639835339f4, 0x9c845f8bbdf9283b, 0x1ff897ffde05980f, 0xef2f118b5a0a6d1f, 0x6d367ecf27cb09b7,
    0x4f463f669e5fea2d, 0x7527bac7ebe5f17b, 0x3d0739f78a5292ea, 0x6bfb5fb11f8d5d08, 0x56033046fc7b6bab,
};

// The method of Payne and Hanek (1983), for magnitudes of at least pi/4: only 192 bits of 2/pi affect the quadrant
// and the leading bits of the fraction.
NOINLINE Angle reduce_exactly(double x)
{
    if (isinf(x))
        errno = EDOM;
    if (!isfinite(x))
        return (Angle){x - x, 0, 0};
    const uint64_t bits = bits_of_double(fabs(x)), significand = bits % (1ull << 52) | 1ull << 52;
    // Earlier bits contribute only whole turns.
    const int first_bit = (int)(bits >> 52) - 1075 - 2 + 64, shift = first_bit % 64;
    const uint64_t *const words = two_over_pi + first_bit / 64;
    const uint128 low = (uint128)significand * funnel_shift(words[2], words[3], shift);
    const uint128 middle = (uint128)significand * funnel_shift(words[1], words[2], shift) + high_word(low);
    const uint64_t high = significand * funnel_shift(words[0], words[1], shift) + high_word(middle);
    // A fraction of a half or more counts as a negative one of the next quadrant.
    const __int128 fraction = (__int128)(from_words(high, (uint64_t)middle) << 2 | (uint64_t)low >> 62);
    const int quadrant = (int)(high >> 62) + (fraction < 0);
    const uint128 magnitude = (uint128)(fraction ^ fraction >> 127);
    const int zeros = leading_zeros(magnitude);
    const uint128 quarter_pi = from_words(0xc90fdaa22168c234, 0xc4c6628b80dc1cd1);
    uint128 discarded;
    const uint128 radians = multiply_wide(shift_left(magnitude, zeros), quarter_pi, &discarded);
    const uint64_t sign = (high_word(fraction) ^ bits_of_double(x)) & 1ull << 63;
    const double unit = double_from_bits(sign | (uint64_t)(1023 - 52 - zeros) << 52);
    const double leading = (double)(int64_t)(radians >> 75) * unit;
    const double trailing = (double)(int64_t)((uint64_t)(radians >> 12) & INT64_MAX) * 0x1p-63 * unit;
    const double head = leading + trailing;
    return (Angle){head, (leading - head) + trailing, x < 0 ? -quadrant : quadrant};
}

// The method of Cody and Waite (1980).
INLINE Angle reduce(double x)
{
    if (fabs(x) <= M_PI_4)
        return (Angle){x, 0, 0};
    if (LIKELY(fabs(x) < MAX_MODERATE)) {
        const double rounded = x * M_2_PI + ROUNDER, count = rounded - ROUNDER;
        const double exact = x - count * HALF_PI_HEAD, inexact = count * HALF_PI_TAIL, head = exact - inexact;
        // Near a multiple of pi/2, the rounding error of the second product would show.
        if (LIKELY(fabs(head) >= 64 * fabs(inexact)))
            return (Angle){head, (exact - head) - inexact, (int)bits_of_double(rounded)};
    }
    return reduce_exactly(x);
}

// The same with the precision that a `float` needs.
INLINE Angle reduce_float(double x)
{
    if (UNLIKELY(!(fabs(x) < MAX_MODERATE)))
        return reduce_exactly(x);
    const double rounded = x * M_2_PI + ROUNDER, count = rounded - ROUNDER;
    return (Angle){x - count * HALF_PI_HEAD - count * HALF_PI_TAIL, 0, (int)bits_of_double(rounded)};
}

INLINE Point rotate(Point point, int quadrant)
{
    const uint64_t sine = bits_of_double(point.sine), cosine = bits_of_double(point.cosine);
    const uint64_t swap = (sine ^ cosine) & -(uint64_t)(quadrant & 1);
    return (Point){double_from_bits(sine ^ swap ^ (uint64_t)(quadrant & 2) << 62),
                   double_from_bits(cosine ^ swap ^ (uint64_t)((quadrant + 1) & 2) << 62)};
}

// The coefficients of the sine from x^5 on, and of the cosine from x^4 on.
static const Pair series[] = {
    {1 / 120., 1 / 24.},
    {-1 / 5040., -1 / 720.},
    {1 / 362880., 1 / 40320.},
    {-1 / 39916800., -1 / 3628800.},
    {1 / 6227020800., 1 / 479001600.},
    {-1 / 1307674368000., -1 / 87178291200.},
    {1 / 355687428096000., 1 / 20922789888000.},
};

INLINE Point evaluate(double angle)
{
    const Angle reduced = reduce(angle);
    const double x = reduced.head, tail = reduced.tail, square = x * x, cube = square * x, half_square = square / 2;
    const Pair z = {square, square}, z2 = z * z;
    const Pair rest = (series[0] + z * series[1]) + z2 * (series[2] + z * series[3]) +
                      z2 * z2 * (series[4] + z * series[5] + z2 * series[6]);
    // The small terms are summed first, with the rounding error of the cosine's leading ones.
    const double sine = x + (cube * square * rest[0] + (tail * (1 - half_square) - cube * (1 / 6.)));
    const double leading = 1 - half_square;
    const double cosine = leading + (z2[0] * rest[1] + (((1 - leading) - half_square) - x * tail));
    return rotate((Point){copysign(sine, x), cosine}, reduced.quadrant);
}

INLINE Point evaluate_float(float angle)
{
    const Angle reduced = reduce_float(angle);
    const double x = reduced.head;
    const Pair z = {x * x, x * x}, z2 = z * z;
    const Pair rest = (series[0] + z * series[1]) + z2 * (series[2] + z * series[3] + z2 * series[4]);
    const Pair sums = (1 - z * (Pair){1 / 6., 1 / 2.}) + z2 * rest;
    return rotate((Point){x * sums[0], sums[1]}, reduced.quadrant);
}

REPLACEMENT double sin(double x) { return evaluate(x).sine; }

REPLACEMENT double cos(double x) { return evaluate(x).cosine; }

REPLACEMENT void sincos(double x, double *sine, double *cosine)
{
    const Point point = evaluate(x);
    *sine = point.sine;
    *cosine = point.cosine;
}

REPLACEMENT float sinf(float x) { return (float)evaluate_float(x).sine; }

REPLACEMENT float cosf(float x) { return (float)evaluate_float(x).cosine; }

REPLACEMENT void sincosf(float x, float *sine, float *cosine)
{
    const Point point = evaluate_float(x);
    *sine = (float)point.sine;
    *cosine = (float)point.cosine;
}

// The libc's tangent reduces its argument with this function.
REPLACEMENT int __rem_pio2(double x, double *parts)
{
    const Angle reduced = reduce(x);
    parts[0] = reduced.head;
    parts[1] = reduced.tail;
    return reduced.quadrant;
}
