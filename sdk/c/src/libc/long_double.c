// The basic arithmetic of `long double`, which is IEEE 754 binary128 in software. Results are rounded to nearest,
// the only mode of WebAssembly. Unlike the compiler's runtime library, this code makes no calls for wide shifts and
// products, and divides with the processor's instruction.
#include "wide.h"

#define FRACTION_BITS 112
#define BIAS 16383
#define MAX_EXPONENT 0x7fff
// The bits by which a 128-bit significand exceeds the precision.
#define GUARD_BITS 15
#define IMPLICIT_BIT ((uint128)1 << FRACTION_BITS)
#define SIGN_BIT ((uint128)1 << 127)
#define INFINITE ((uint128)MAX_EXPONENT << FRACTION_BITS)
#define QUIET_BIT (IMPLICIT_BIT >> 1)
#define DEFAULT_NAN (INFINITE | QUIET_BIT)

#define DOUBLE_FRACTION_BITS 52
#define DOUBLE_BIAS 1023
#define DOUBLE_MAX_EXPONENT 0x7ff

// The value is significand * 2^(exponent - BIAS - 127). The lowest bit is sticky: it is set if any bits were lost.
typedef struct {
    uint128 significand;
    int exponent;
} Unpacked;

INLINE uint128 bits_of(long double value)
{
    return (union { long double value; uint128 bits; }){value}.bits;
}

INLINE long double from_bits(uint128 bits)
{
    return (union { uint128 bits; long double value; }){bits}.value;
}

INLINE int exponent_of(uint128 bits) { return (int)(bits >> FRACTION_BITS) & MAX_EXPONENT; }

INLINE int is_normal(uint128 bits) { return (unsigned)exponent_of(bits) - 1 < MAX_EXPONENT - 1; }

INLINE uint128 shift_right_sticky(uint128 value, int count)
{
    if (UNLIKELY(count > 127))
        return value != 0;
    const uint128 shifted = shift_right(value, count);
    return shifted | (shift_left(shifted, count) != value);
}

// Moves the leading bit to the top. The significand must not be 0.
INLINE Unpacked normalize(uint128 significand, int exponent)
{
    const int shift = leading_zeros(significand);
    return (Unpacked){shift_left(significand, shift), exponent - shift};
}

// The number must be finite and not 0.
INLINE Unpacked unpack(uint128 bits)
{
    if (UNLIKELY(exponent_of(bits) == 0))
        return normalize(bits << GUARD_BITS, 1);
    return (Unpacked){bits << GUARD_BITS | SIGN_BIT, exponent_of(bits)};
}

// The significand must not be 0.
INLINE long double round_and_pack(uint128 sign, uint128 significand, int exponent)
{
    Unpacked number = normalize(significand, exponent);
    if (UNLIKELY(number.exponent >= MAX_EXPONENT))
        return from_bits(sign | INFINITE);
    if (UNLIKELY(number.exponent < 1))
        number = (Unpacked){shift_right_sticky(number.significand, 1 - number.exponent), 1};
    const uint128 kept = number.significand >> GUARD_BITS;
    const unsigned lost = (unsigned)number.significand % (1 << GUARD_BITS);
    const unsigned rounds_up = lost + ((unsigned)kept & 1) > 1 << (GUARD_BITS - 1);
    // The implicit bit, and a carry from rounding, are added to the exponent.
    return from_bits((sign | (uint128)(number.exponent - 1) << FRACTION_BITS) + kept + rounds_up);
}

INLINE int is_nan(uint128 bits) { return (bits & ~SIGN_BIT) > INFINITE; }

INLINE long double propagate_nan(uint128 left, uint128 right)
{
    return from_bits((is_nan(left) ? left : right) | QUIET_BIT);
}

INLINE long double add(uint128 left, uint128 right)
{
    const int is_swapped = left << 1 < right << 1;
    const uint128 large = is_swapped ? right : left, small = is_swapped ? left : right;
    if (UNLIKELY(exponent_of(large) == MAX_EXPONENT))
        return from_bits(is_nan(large) ? large | QUIET_BIT : (large ^ small) == SIGN_BIT ? DEFAULT_NAN : large);
    if (UNLIKELY(small << 1 == 0))
        return from_bits(large << 1 == 0 ? large & small : large);
    const Unpacked first = unpack(large), second = unpack(small);
    // One bit is left free for a carry.
    const uint128 addend = shift_right_sticky(second.significand, first.exponent - second.exponent + 1);
    const uint128 negation = (uint128)((__int128)(large ^ small) >> 127);
    const uint128 sum = (first.significand >> 1) + ((addend ^ negation) - negation);
    return UNLIKELY(sum == 0) ? from_bits(0) : round_and_pack(large & SIGN_BIT, sum, first.exponent + 1);
}

REPLACEMENT long double __addtf3(long double left, long double right) { return add(bits_of(left), bits_of(right)); }

REPLACEMENT long double __subtf3(long double left, long double right)
{
    return add(bits_of(left), bits_of(right) ^ SIGN_BIT);
}

REPLACEMENT long double __multf3(long double multiplier, long double multiplicand)
{
    const uint128 left = bits_of(multiplier), right = bits_of(multiplicand), sign = (left ^ right) & SIGN_BIT;
    if (UNLIKELY(!is_normal(left) || !is_normal(right))) {
        const int has_zero = left << 1 == 0 || right << 1 == 0;
        if (is_nan(left) || is_nan(right))
            return propagate_nan(left, right);
        if (exponent_of(left) == MAX_EXPONENT || exponent_of(right) == MAX_EXPONENT)
            return from_bits(has_zero ? DEFAULT_NAN : sign | INFINITE);
        if (has_zero)
            return from_bits(sign);
    }
    const Unpacked first = unpack(left), second = unpack(right);
    uint128 low;
    const uint128 high = multiply_wide(first.significand, second.significand, &low);
    return round_and_pack(sign, high | (low != 0), first.exponent + second.exponent - BIAS + 1);
}

REPLACEMENT long double __divtf3(long double dividend, long double divisor)
{
    const uint128 left = bits_of(dividend), right = bits_of(divisor), sign = (left ^ right) & SIGN_BIT;
    if (UNLIKELY(!is_normal(left) || !is_normal(right))) {
        const int is_infinite = exponent_of(left) == MAX_EXPONENT || right << 1 == 0;
        const int is_zero = left << 1 == 0 || exponent_of(right) == MAX_EXPONENT;
        if (is_nan(left) || is_nan(right))
            return propagate_nan(left, right);
        if (is_infinite || is_zero)
            return from_bits(is_infinite && is_zero ? DEFAULT_NAN : is_infinite ? sign | INFINITE : sign);
    }
    const Unpacked first = unpack(left), second = unpack(right);
    uint128 remainder = first.significand >> 1;
    const uint64_t high = divide_by_two_words(&remainder, 0, second.significand);
    const uint64_t low = divide_by_two_words(&remainder, 0, second.significand);
    return round_and_pack(sign, from_words(high, low | (remainder != 0)), first.exponent - second.exponent + BIAS);
}

REPLACEMENT long double __extenddftf2(double value)
{
    const uint64_t bits = bits_of_double(value);
    const uint128 sign = from_words(bits, 0) & SIGN_BIT;
    const int exponent = (int)(bits >> DOUBLE_FRACTION_BITS) & DOUBLE_MAX_EXPONENT;
    const uint128 magnitude = (uint128)(bits & INT64_MAX) << (FRACTION_BITS - DOUBLE_FRACTION_BITS);
    if (UNLIKELY(exponent == DOUBLE_MAX_EXPONENT))
        return from_bits(sign | INFINITE | magnitude | (value != value ? QUIET_BIT : 0));
    if (UNLIKELY(exponent == 0))
        return value == 0 ? from_bits(sign) : round_and_pack(sign, magnitude << GUARD_BITS, BIAS - DOUBLE_BIAS + 1);
    return from_bits(sign | (magnitude + ((uint128)(BIAS - DOUBLE_BIAS) << FRACTION_BITS)));
}

REPLACEMENT double __trunctfdf2(long double value)
{
    const int guard_bits = 63 - DOUBLE_FRACTION_BITS;
    const uint128 bits = bits_of(value);
    const uint64_t sign = high_word(bits & SIGN_BIT), infinite = (uint64_t)DOUBLE_MAX_EXPONENT << DOUBLE_FRACTION_BITS;
    int exponent = exponent_of(bits) - BIAS + DOUBLE_BIAS;
    uint64_t significand = high_word(bits << GUARD_BITS | SIGN_BIT) | ((uint64_t)bits << GUARD_BITS != 0);
    if (UNLIKELY(exponent >= DOUBLE_MAX_EXPONENT)) {
        const uint64_t payload = (significand | (uint64_t)1 << 62) >> guard_bits;
        return double_from_bits(sign | infinite | (is_nan(bits) ? payload : 0));
    }
    if (UNLIKELY(exponent < 1)) {
        significand = (uint64_t)shift_right_sticky(significand, 1 - exponent);
        exponent = 1;
    }
    const uint64_t kept = significand >> guard_bits, lost = significand % (1u << guard_bits);
    const uint64_t rounds_up = lost + (kept & 1) > 1u << (guard_bits - 1);
    return double_from_bits((sign | (uint64_t)(exponent - 1) << DOUBLE_FRACTION_BITS) + kept + rounds_up);
}
