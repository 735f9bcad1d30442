// Exact conversion of text to binary floating point, with multiple-precision integers.
#include "binary.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "powers.h"

// The greatest powers of five and of ten that fit into a limb.
#define FIVES_PER_LIMB 13
#define LIMB_DECIMAL_BASE 1000000000
// The longest dividend: 11,588 digits at the smallest exponent of a long double need 1,209 limbs.
#define MAX_LIMBS 1216

// The least significant limb is first, and the last one is not zero.
struct BigInteger {
    int count;
    uint32_t limbs[MAX_LIMBS];
};

static FloatBits infinity(struct FloatFormat format)
{
    return (FloatBits)(2 * format.bias + 1) << (format.precision - 1);
}

static FloatBits range_error(FloatBits result)
{
    errno = ERANGE;
    return result;
}

// Rounds significand * 2^exponent to nearest, with ties to even. `has_more` says that nonzero bits follow, in which
// case the significand must be longer than the format's.
static FloatBits round_to_format(FloatBits significand, int64_t exponent, bool has_more, struct FloatFormat format)
{
    if (significand == 0)
        return 0;
    const uint64_t high = (uint64_t)(significand >> 64);
    const int zeros = high != 0 ? __builtin_clzll(high) : 64 + __builtin_clzll((uint64_t)significand);
    significand <<= zeros;
    const int64_t biased = exponent + 127 - zeros + format.bias;
    if (biased > 2 * format.bias)
        return range_error(infinity(format));
    if (biased < 1 - format.precision)
        return range_error(0);
    const int kept = format.precision - (biased < 1 ? 1 - (int)biased : 0);
    const FloatBits half = (FloatBits)1 << 127, rest = significand << kept | has_more;
    FloatBits bits = significand >> 1 >> (127 - kept);
    bits += rest > half || (rest == half && bits & 1);
    // The implicit bit adds one to the exponent, and so does a carry.
    if (biased > 1)
        bits += (FloatBits)(biased - 1) << (format.precision - 1);
    // As on x86, a number is not tiny if rounding it to the full precision would make it normal.
    const bool is_tiny = biased < 0 || (biased == 0 && ~significand >> (127 - format.precision) != 0);
    return bits == infinity(format) || (is_tiny && rest != 0) ? range_error(bits) : bits;
}

static void multiply_add(struct BigInteger *number, uint32_t factor, uint32_t carry)
{
    for (int i = 0; i < number->count; i++) {
        const uint64_t product = (uint64_t)number->limbs[i] * factor + carry;
        number->limbs[i] = (uint32_t)product;
        carry = (uint32_t)(product >> 32);
    }
    if (carry != 0)
        number->limbs[number->count++] = carry;
}

// Returns the remainder.
static uint32_t divide(struct BigInteger *number, uint32_t divisor)
{
    uint64_t remainder = 0;
    for (int i = number->count - 1; i >= 0; i--) {
        const uint64_t dividend = remainder << 32 | number->limbs[i], quotient = dividend / divisor;
        number->limbs[i] = (uint32_t)quotient;
        remainder = dividend - quotient * divisor;
    }
    number->count -= number->limbs[number->count - 1] == 0;
    return (uint32_t)remainder;
}

static FloatBits round_big_integer(const struct BigInteger *number, int exponent, bool has_more,
                                   struct FloatFormat format)
{
    FloatBits significand = 0;
    int rest = number->count;
    while (rest > 0 && significand >> 96 == 0)
        significand = significand << 32 | number->limbs[--rest];
    exponent += 32 * rest;
    if (rest > 0) {
        const int zeros = __builtin_clzll((uint64_t)(significand >> 64));
        const uint64_t next = (uint64_t)number->limbs[--rest] << zeros;
        significand = significand << zeros | next >> 32;
        exponent -= zeros;
        has_more |= (uint32_t)next != 0;
    }
    while (rest > 0 && !has_more)
        has_more = number->limbs[--rest] != 0;
    return round_to_format(significand, exponent, has_more, format);
}

// Rounds number * 10^power.
static FloatBits scale_exactly(struct BigInteger *number, int power, bool has_more, struct FloatFormat format)
{
    int exponent = power;
    // The quotient needs more bits than the format. 2378 / 1024 is slightly more than log2(5).
    const int missing = power < 0 ? (-power * 2378 / 1024 + format.precision + 3) / 32 + 2 - number->count : 0;
    if (missing > 0) {
        memmove(number->limbs + missing, number->limbs, (size_t)number->count * sizeof *number->limbs);
        memset(number->limbs, 0, (size_t)missing * sizeof *number->limbs);
        number->count += missing;
        exponent -= 32 * missing;
    }
    for (int fives = abs(power); fives > 0; fives -= FIVES_PER_LIMB) {
        const uint32_t factor = (uint32_t)__faasm_small_powers_of_five[fives < FIVES_PER_LIMB ? fives : FIVES_PER_LIMB];
        if (power > 0)
            multiply_add(number, factor, 0);
        else
            has_more |= divide(number, factor) != 0;
    }
    return round_big_integer(number, exponent, has_more, format);
}

FloatBits __faasm_convert_decimal(const char *digits, const char *end, int64_t exponent, struct FloatFormat format)
{
    // No number halfway between two of the format has more digits, so it only matters whether later ones are all zero.
    const int max_digits = (format.bias + format.precision) * 7 / 10 + format.precision / 3 + 4;
    struct BigInteger number;
    number.count = 0;
    int count = 0;
    bool has_more = false;
    uint32_t pending = 0, factor = 1;
    for (; digits < end; digits++) {
        if (*digits == '.' || (*digits == '0' && count == 0))
            continue;
        if (count == max_digits) {
            has_more |= *digits != '0';
            exponent++;
            continue;
        }
        count++;
        pending = pending * 10 + (uint32_t)(*digits - '0');
        if ((factor *= 10) == LIMB_DECIMAL_BASE) {
            multiply_add(&number, factor, pending);
            pending = 0;
            factor = 1;
        }
    }
    if (count == 0)
        return 0;
    multiply_add(&number, factor, pending);
    // 302 / 1000 is slightly more than log10(2).
    if (exponent + count > format.bias * 302 / 1000 + 2)
        return range_error(infinity(format));
    if (exponent + count < -((format.bias + format.precision) * 302 / 1000 + 2))
        return range_error(0);
    return scale_exactly(&number, (int)exponent, has_more, format);
}

// `text` follows the "0x".
static FloatBits parse_hexadecimal(const char *text, const char **end, struct FloatFormat format)
{
    FloatBits significand = 0;
    int64_t exponent = 0;
    bool has_point = false, has_more = false;
    for (;; text++) {
        const unsigned digit = digit_value(*text);
        if (*text == '.' && !has_point) {
            has_point = true;
        } else if (digit >= 16) {
            break;
        } else if (significand >> 124 == 0) {
            significand = significand << 4 | digit;
            exponent -= has_point ? 4 : 0;
        } else {
            has_more |= digit != 0;
            exponent += has_point ? 0 : 4;
        }
    }
    exponent += parse_exponent(&text, 'p');
    *end = text;
    return round_to_format(significand, exponent, has_more, format);
}

// `text` follows the "nan". As in glibc, an integer in parentheses becomes the payload.
static FloatBits parse_nan(const char *text, const char **end, struct FloatFormat format)
{
    const FloatBits quiet_bit = (FloatBits)1 << (format.precision - 2), nan = infinity(format) | quiet_bit;
    *end = text;
    if (*text != '(')
        return nan;
    const char *closing = text + 1;
    while (digit_value(*closing) < MAX_BASE || *closing == '_')
        closing++;
    if (*closing != ')')
        return nan;
    *end = closing + 1;
    char *payload_end;
    const FloatBits payload = strtoull(text + 1, &payload_end, 0);
    return payload_end == closing ? nan | (payload & (quiet_bit - 1)) : nan;
}

FloatBits __faasm_parse_nondecimal(const char *text, const char **end, struct FloatFormat format)
{
    if (text[0] == '0' && (text[1] | 0x20) == 'x') {
        if (digit_value(text[text[2] == '.' ? 3 : 2]) < 16)
            return parse_hexadecimal(text + 2, end, format);
        *end = text + 1;
    } else if (strncasecmp(text, "inf", 3) == 0) {
        *end = text + (strncasecmp(text, "infinity", 8) == 0 ? 8 : 3);
        return infinity(format);
    } else if (strncasecmp(text, "nan", 3) == 0) {
        return parse_nan(text + 3, end, format);
    }
    return 0;
}
