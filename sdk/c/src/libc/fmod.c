// Exact remainders through integer division. The libc takes one step for each bit of the quotient.
#include <errno.h>
#include <math.h>

#include "wide.h"

#define FRACTION_BITS 52
#define IMPLICIT_BIT ((uint64_t)1 << FRACTION_BITS)
// The bits of a word that a significand leaves unused.
#define SPARE_BITS 11

INLINE int exponent_of(uint64_t bits) { return bits < IMPLICIT_BIT ? 1 : (int)(bits >> FRACTION_BITS); }

INLINE uint64_t significand_of(uint64_t bits) { return bits - ((uint64_t)(exponent_of(bits) - 1) << FRACTION_BITS); }

INLINE double truncated_remainder(double x, double y)
{
    if (UNLIKELY(!(fabs(x) < INFINITY && fabs(y) > 0))) {
        if (!isunordered(x, y))
            errno = EDOM;
        return x * y / (x * y);
    }
    if (fabs(x) < fabs(y))
        return x;
    const uint64_t x_bits = bits_of_double(fabs(x)), y_bits = bits_of_double(fabs(y));
    const int exponent = exponent_of(y_bits);
    uint64_t remainder = significand_of(x_bits), divisor = significand_of(y_bits);
    // The trailing zeros of the divisor allow larger steps.
    int distance = exponent_of(x_bits) - exponent;
    const int zeros = __builtin_ctzll(divisor), dropped = zeros < distance ? zeros : distance;
    divisor >>= dropped;
    distance -= dropped;
    int step = SPARE_BITS;
    do {
        step = step < distance ? step : distance;
        remainder = (remainder << step) % divisor;
        distance -= step;
        step = __builtin_clzll(divisor);
    } while (distance > 0);
    // Both products are exact.
    const double unit = double_from_bits((uint64_t)exponent << FRACTION_BITS);
    return copysign((double)(int64_t)(remainder << dropped) * 0x1p-52 * unit, x);
}

REPLACEMENT double fmod(double x, double y) { return truncated_remainder(x, y); }

REPLACEMENT float fmodf(float x, float y) { return (float)truncated_remainder(x, y); }
