// Operations on 128-bit integers for which the compiler would call its runtime library.
#ifndef FAASM_SRC_LIBC_WIDE_H
#define FAASM_SRC_LIBC_WIDE_H

#include <stdint.h>

#include "replace.h"

typedef unsigned __int128 uint128;

INLINE uint64_t high_word(uint128 value) { return (uint64_t)(value >> 64); }

INLINE uint128 from_words(uint64_t high, uint64_t low) { return (uint128)high << 64 | low; }

INLINE uint64_t bits_of_double(double value)
{
    return (union { double value; uint64_t bits; }){value}.bits;
}

INLINE double double_from_bits(uint64_t bits)
{
    return (union { uint64_t bits; double value; }){bits}.value;
}

// The value must not be 0.
INLINE int leading_zeros(uint128 value)
{
    return high_word(value) != 0 ? __builtin_clzll(high_word(value)) : 64 + __builtin_clzll((uint64_t)value);
}

// The high word of two after a shift to the left by less than 64.
INLINE uint64_t funnel_shift(uint64_t high, uint64_t low, int count) { return high << count | low >> 1 >> (63 - count); }

// The count must be less than 128, here and below.
INLINE uint128 shift_left(uint128 value, int count)
{
    const uint64_t low = (uint64_t)value;
    return count < 64 ? from_words(funnel_shift(high_word(value), low, count), low << count)
                      : from_words(low << (count - 64), 0);
}

INLINE uint128 shift_right(uint128 value, int count)
{
    const uint64_t high = high_word(value);
    return count < 64 ? from_words(high >> count, (uint64_t)value >> count | high << 1 << (63 - count))
                      : high >> (count - 64);
}

// Returns the high half of a 256-bit product, and stores the low half.
INLINE uint128 multiply_wide(uint128 left, uint128 right, uint128 *low_half)
{
    const uint128 low = (uint128)(uint64_t)left * (uint64_t)right;
    const uint128 middle = (uint128)high_word(left) * (uint64_t)right + high_word(low);
    const uint128 other = (uint128)(uint64_t)left * high_word(right) + (uint64_t)middle;
    *low_half = from_words((uint64_t)other, (uint64_t)low);
    return (uint128)high_word(left) * high_word(right) + high_word(middle) + high_word(other);
}

// The next functions are steps of long division (Knuth's algorithm D). Each appends a digit to the remainder,
// returns a digit of the quotient, and updates the remainder. The divisor must have its top bit set, and must be
// greater than the remainder.

INLINE uint64_t divide_half_word(uint64_t *remainder, uint32_t digit, uint64_t divisor)
{
    // The estimate is too large by at most 2.
    uint64_t quotient = *remainder / (divisor >> 32);
    const uint64_t available = (*remainder - quotient * (divisor >> 32)) << 32 | digit;
    const uint64_t needed = quotient * (uint32_t)divisor, is_too_large = needed > available;
    quotient -= is_too_large + (is_too_large & (needed - available > divisor));
    *remainder = (*remainder << 32 | digit) - quotient * divisor;
    return quotient;
}

INLINE uint64_t divide_word(uint64_t *remainder, uint64_t digit, uint64_t divisor)
{
    const uint64_t high = divide_half_word(remainder, (uint32_t)(digit >> 32), divisor);
    return high << 32 | divide_half_word(remainder, (uint32_t)digit, divisor);
}

INLINE uint64_t divide_by_two_words(uint128 *remainder, uint64_t digit, uint128 divisor)
{
    uint64_t top = high_word(*remainder);
    uint64_t quotient =
        LIKELY(top < high_word(divisor)) ? divide_word(&top, (uint64_t)*remainder, high_word(divisor)) : UINT64_MAX;
    const uint128 rest = *remainder - (uint128)quotient * high_word(divisor);
    const uint128 available = from_words((uint64_t)rest, digit), needed = (uint128)quotient * (uint64_t)divisor;
    *remainder = available - needed;
    if (high_word(rest) == 0 && needed > available) {
        const int excess = needed - available > divisor ? 2 : 1;
        *remainder += excess == 2 ? divisor << 1 : divisor;
        quotient -= excess;
    }
    return quotient;
}

#endif
