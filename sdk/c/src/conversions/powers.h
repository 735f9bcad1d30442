// Multiplication by powers of ten with 128 bits of precision, on which the fast paths of printing and parsing rest.
#ifndef FAASM_CONVERSIONS_POWERS_H
#define FAASM_CONVERSIONS_POWERS_H

#include <stdint.h>

// 5^27 is the greatest power of five that fits into 64 bits.
#define SMALL_POWERS 28
// Enough to scale every double to 19 digits, and back.
#define MIN_POWER (-13 * SMALL_POWERS)
#define MAX_POWER (13 * SMALL_POWERS - 1)
// A scaled number is never above the exact one, and less than this many units of its last place below it: four for
// the truncations in the power, and one for that of the product.
#define SCALING_ERROR 5

struct Wide {
    uint64_t high, low;
};

extern const uint64_t __faasm_small_powers_of_five[SMALL_POWERS];
extern const struct Wide __faasm_large_powers_of_five[(MAX_POWER + 1 - MIN_POWER) / SMALL_POWERS];

static inline struct Wide multiply(uint64_t a, uint64_t b)
{
#ifdef __wasm_wide_arithmetic__
    const unsigned __int128 product = (unsigned __int128)a * b;
    return (struct Wide){(uint64_t)(product >> 64), (uint64_t)product};
#else
    uint64_t a_low = (uint32_t)a;
    // Otherwise clang recognizes the product, and calls the slower __multi3.
    __asm__("" : "+r"(a_low));
    const uint64_t a_high = a >> 32, b_low = (uint32_t)b, b_high = b >> 32;
    const uint64_t first = a_high * b_low + (a_low * b_low >> 32), second = a_low * b_high + (uint32_t)first;
    return (struct Wide){a_high * b_high + (first >> 32) + (second >> 32), a * b};
#endif
}

// The upper 128 bits of the product.
static inline struct Wide multiply_wide(struct Wide a, uint64_t b)
{
    const struct Wide upper = multiply(a.high, b);
    const uint64_t low = upper.low + multiply(a.low, b).high;
    return (struct Wide){upper.high + (low < upper.low), low};
}

// Returns `significand` * 10^power / 2^scaling_exponent(power). The top bit of `significand` must be set, and one of
// the top two bits of the result is.
static inline struct Wide scale(uint64_t significand, int power)
{
    const unsigned index = (unsigned)(power - MIN_POWER);
    uint64_t small = __faasm_small_powers_of_five[index % SMALL_POWERS];
    small <<= __builtin_clzll(small);
    if ((unsigned)power < SMALL_POWERS)
        return multiply(significand, small);
    struct Wide factor = multiply_wide(__faasm_large_powers_of_five[index / SMALL_POWERS], small);
    if (factor.high >> 63 == 0)
        factor = (struct Wide){factor.high << 1 | factor.low >> 63, factor.low << 1};
    return multiply_wide(factor, significand);
}

// 217706 / 2^16 approximates log2(10).
static inline int scaling_exponent(int power) { return (power * 217706 >> 16) - 63; }

#endif
