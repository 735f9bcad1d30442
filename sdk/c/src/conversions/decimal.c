// Up to 18 digits come from one multiplication by an approximate power of ten. If more are needed, or the error of the
// approximation could change the rounding, the number is expanded exactly with multiple-precision arithmetic.
#include "decimal.h"

#include <float.h>

#include "digits.h"

// A scaled number has 62 or 63 bits for its integer part, and may be twice as large as estimated.
#define MAX_FAST_DIGITS 18
// The fraction of the smallest long double, or the integer part of the greatest.
#define MAX_LIMBS ((LDBL_MANT_DIG - LDBL_MIN_EXP) / 32 + 6)
#define HALF (1ULL << 63)

// Rounds significand * 2^exponent * 10^power to an integer. The top bit of `significand` must be set. Returns false if
// the result is too large or uncertain.
static bool round_scaled(uint64_t significand, int exponent, int power, uint64_t *result)
{
    if (power < MIN_POWER || power > MAX_POWER)
        return false;
    // The number of fraction bits in the upper half of the product.
    const int shift = -(exponent + scaling_exponent(power)) - 64;
    if (shift < 1)
        return false;
    if (shift > 64) {
        *result = 0;
        return true;
    }
    const struct Wide product = scale(significand, power);
    const uint64_t integer = product.high >> 1 >> (shift - 1);
    const uint64_t fraction = product.high << (64 - shift) | product.low >> 1 >> (shift - 1);
    if (HALF - fraction > SCALING_ERROR) {
        *result = integer + (fraction > HALF);
        return true;
    }
    *result = integer + (integer & 1);
    const bool is_tie = power >= 0 && __builtin_ctzll(significand) + exponent + power == -1;
    return is_tie;
}

static bool approximate(const struct Binary *number, struct Rounding rounding, char *buffer, struct Decimal *result)
{
    if (number->significand.high != 0 || (!rounding.is_fixed && rounding.digits > MAX_FAST_DIGITS))
        return false;
    const int zeros = __builtin_clzll(number->significand.low), exponent = number->exponent - zeros;
    const uint64_t significand = number->significand.low << zeros;
    int power = rounding.digits;
    uint64_t integer, limit = UINT64_MAX;
    if (!rounding.is_fixed) {
        // 78913 / 2^18 approximates log10(2). The estimate of the first digit's position may be one too low.
        power -= 1 + ((exponent + 63) * 78913 >> 18);
        limit = __faasm_small_powers_of_five[rounding.digits] << rounding.digits;
    }
    for (;; power--) {
        if (!round_scaled(significand, exponent, power, &integer))
            return false;
        if (integer <= limit)
            break;
    }
    char *const end = buffer + 3 * GROUP_DIGITS;
    result->digits = write_decimal(end, integer);
    result->count = integer == 0 ? 0 : (int)(end - result->digits);
    result->point = result->count - power;
    return true;
}

// Writes the integer in `limbs`, which it destroys, so that its digits end at `end`.
static struct Decimal expand_integer(uint32_t *limbs, int count, char *end)
{
    char *start = end;
    for (int zeros = 0;;) {
        while (count > 0 && limbs[count - 1] == 0)
            count--;
        if (count == 0) {
            const int length = (int)(end - start) - zeros;
            return (struct Decimal){start + zeros, length, length};
        }
        uint64_t remainder = 0;
        for (int i = count - 1; i >= 0; i--) {
            const uint64_t dividend = remainder << 32 | limbs[i];
            limbs[i] = (uint32_t)(dividend / GROUP_BASE);
            remainder = dividend - (uint64_t)limbs[i] * GROUP_BASE;
        }
        zeros = write_group(start -= GROUP_DIGITS, (uint32_t)remainder);
    }
}

// The number of digits that rounding keeps. It is negative if the first digit is far beyond the last place.
static int64_t kept_digits(const struct Decimal *decimal, struct Rounding rounding)
{
    return (int64_t)rounding.digits + (rounding.is_fixed ? decimal->point : 0);
}

// Appends digits of the fraction in `limbs` until there is one more than rounding keeps. Returns whether the rest of
// the fraction is nonzero.
static bool expand_fraction(uint32_t *limbs, int count, struct Rounding rounding, struct Decimal *decimal)
{
    int low = 0, high = count;
    while (high > 0 && limbs[high - 1] == 0)
        high--;
    for (;;) {
        while (low < high && limbs[low] == 0)
            low++;
        if (low == high || decimal->count > kept_digits(decimal, rounding))
            return low < high;
        uint32_t carry = 0;
        for (int i = low; i < high; i++) {
            const uint64_t product = (uint64_t)limbs[i] * GROUP_BASE + carry;
            limbs[i] = (uint32_t)product;
            carry = (uint32_t)(product >> 32);
        }
        if (high < count && carry != 0) {
            limbs[high++] = carry;
            carry = 0;
        }
        const int zeros = write_group(decimal->digits + decimal->count, carry);
        if (decimal->count > 0) {
            decimal->count += GROUP_DIGITS;
        } else if (carry == 0) {
            decimal->point -= GROUP_DIGITS;
        } else {
            decimal->digits += zeros;
            decimal->count = GROUP_DIGITS - zeros;
            decimal->point -= zeros;
        }
    }
}

// `has_more` says that nonzero digits follow those of `decimal`.
static void round_digits(struct Decimal *decimal, int64_t kept, bool has_more)
{
    if (kept >= decimal->count)
        return;
    if (kept < 0) {
        decimal->count = 0;
        return;
    }
    char *const digits = decimal->digits;
    int count = (int)kept;
    for (int i = count + 1; i < decimal->count && !has_more; i++)
        has_more = digits[i] != '0';
    const bool is_odd = count > 0 && digits[count - 1] & 1;
    if (digits[count] > '5' || (digits[count] == '5' && (has_more || is_odd))) {
        while (count > 0 && digits[count - 1] == '9')
            count--;
        if (count > 0) {
            digits[count - 1]++;
        } else {
            digits[count++] = '1';
            decimal->point++;
        }
    }
    decimal->count = count;
}

__attribute__((noinline)) static struct Decimal expand(const struct Binary *number, struct Rounding rounding,
                                                       char *buffer)
{
    // A fixed-point number, with the least significant limb first and the point between two limbs.
    uint32_t limbs[MAX_LIMBS];
    const int fraction_limbs = number->exponent < 0 ? (31 - number->exponent) / 32 : 0;
    const int shift = number->exponent + 32 * fraction_limbs, first = shift / 32;
    const int count = first + 5 > fraction_limbs ? first + 5 : fraction_limbs;
    __builtin_memset(limbs, 0, (unsigned)count * sizeof *limbs);
    for (int i = 0; i < 4; i++) {
        const uint64_t half = i < 2 ? number->significand.low : number->significand.high;
        const uint64_t part = (uint64_t)(uint32_t)(half >> i % 2 * 32) << shift % 32;
        limbs[first + i] |= (uint32_t)part;
        limbs[first + i + 1] = (uint32_t)(part >> 32);
    }
    char *const point = buffer + integer_capacity(number->exponent);
    struct Decimal decimal = expand_integer(limbs + fraction_limbs, count - fraction_limbs, point);
    const bool has_more = expand_fraction(limbs, fraction_limbs, rounding, &decimal);
    round_digits(&decimal, kept_digits(&decimal, rounding), has_more);
    return decimal;
}

struct Decimal __faasm_to_decimal(const struct Binary *number, struct Rounding rounding, char *buffer)
{
    struct Decimal decimal = {buffer, 0, 1};
    if ((number->significand.high | number->significand.low) != 0 && !approximate(number, rounding, buffer, &decimal))
        decimal = expand(number, rounding, buffer);
    if (decimal.count == 0)
        decimal.point = 1;
    return decimal;
}
