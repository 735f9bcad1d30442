// The conversions %f, %e, %g and %a. No floating-point arithmetic is used, because that of long double is emulated.
#include <float.h>
#include <limits.h>
#include <string.h>

#include "decimal.h"
#include "digits.h"
#include "output.h"

#define DEFAULT_PRECISION 6
// %g uses an exponent for numbers below 10^-4.
#define MIN_FIXED_EXPONENT (-4)

// An IEEE 754 number, without its sign.
struct Fields {
    struct Wide fraction;
    int fraction_bits, biased_exponent, bias;
};

// What follows the digits, such as "e+05".
struct Suffix {
    char buffer[GROUP_DIGITS];
    size_t length;
};

static bool is_upper(const struct Specification *specification) { return specification->conversion < 'a'; }

static void set_exponent(struct Suffix *suffix, char letter, int exponent, int min_digits)
{
    const int digits = GROUP_DIGITS - write_group(suffix->buffer, (uint32_t)(exponent < 0 ? -exponent : exponent));
    suffix->length = 2 + (size_t)(digits > min_digits ? digits : min_digits);
    suffix->buffer[GROUP_DIGITS - suffix->length] = letter;
    suffix->buffer[GROUP_DIGITS - suffix->length + 1] = exponent < 0 ? '-' : '+';
}

// Writes the digits with `specification->precision` of them after the point. Any further digits must be zeros.
static void put_number(struct Output *output, const struct Specification *specification, struct Prefix prefix,
                       const struct Decimal *number, const struct Suffix *suffix)
{
    const size_t precision = (size_t)specification->precision, count = (size_t)number->count;
    const size_t integer_length = number->point > 0 ? (size_t)number->point : 1;
    const bool has_point = precision > 0 || specification->flags & ALTERNATE_FORM;
    const size_t length = integer_length + has_point + precision + suffix->length;
    const size_t trailing_spaces = __faasm_begin_field(output, specification, prefix, length);
    size_t used = 0, leading_zeros = 0;
    if (number->point > 0) {
        used = count < integer_length ? count : integer_length;
        __faasm_put(output, number->digits, used);
        pad(output, '0', integer_length - used);
    } else {
        put_character(output, '0');
        leading_zeros = (size_t)-number->point < precision ? (size_t)-number->point : precision;
    }
    if (has_point) {
        const size_t remaining = precision - leading_zeros;
        const size_t digits = count - used < remaining ? count - used : remaining;
        put_character(output, '.');
        pad(output, '0', leading_zeros);
        __faasm_put(output, number->digits + used, digits);
        pad(output, '0', remaining - digits);
    }
    if (suffix->length > 0)
        __faasm_put(output, suffix->buffer + GROUP_DIGITS - suffix->length, suffix->length);
    pad(output, ' ', trailing_spaces);
}

static struct Binary to_binary(const struct Fields *fields)
{
    const bool is_normal = fields->biased_exponent != 0;
    struct Binary number = {fields->fraction,
                            fields->biased_exponent + !is_normal - fields->bias - fields->fraction_bits};
    if (fields->fraction_bits < 64) {
        number.significand.low |= (uint64_t)is_normal << fields->fraction_bits;
        return number;
    }
    const int high_bits = fields->fraction_bits - 64 + 1;
    number.significand.high |= (uint64_t)is_normal << (high_bits - 1);
    // A long double that was converted from a double fits into one word, which has a fast path.
    if (number.significand.low << (64 - high_bits) == 0) {
        const uint64_t word = number.significand.high << (64 - high_bits) | number.significand.low >> high_bits;
        number = (struct Binary){{0, word}, number.exponent + high_bits};
    }
    return number;
}

// A greater precision would make the output too long in any case.
static int saturating_add(int precision, int more)
{
    return more > 0 && precision > INT_MAX - more ? INT_MAX : precision + more;
}

static void put_decimal(struct Output *output, struct Specification *specification, struct Prefix prefix,
                        const struct Fields *fields)
{
    const char style = specification->conversion | 0x20;
    int precision = specification->precision < 0 ? DEFAULT_PRECISION : specification->precision;
    if (style == 'g' && precision == 0)
        precision = 1;
    const struct Binary binary = to_binary(fields);
    const struct Rounding rounding = {saturating_add(precision, style == 'e'), style == 'f'};
    char buffer[decimal_capacity(binary.exponent, rounding)];
    struct Decimal number = __faasm_to_decimal(&binary, rounding, buffer);

    const int exponent = number.point - 1;
    struct Suffix suffix = {.length = 0};
    if (style == 'e' || (style == 'g' && (exponent < MIN_FIXED_EXPONENT || exponent >= precision))) {
        set_exponent(&suffix, is_upper(specification) ? 'E' : 'e', exponent, 2);
        number.point = 1;
    }
    if (style == 'g' && specification->flags & ALTERNATE_FORM) {
        precision = saturating_add(precision, -number.point);
    } else if (style == 'g') {
        while (number.count > 0 && number.digits[number.count - 1] == '0')
            number.count--;
        precision = number.count > number.point ? number.count - number.point : 0;
    }
    specification->precision = precision;
    put_number(output, specification, prefix, &number, &suffix);
}

// As in glibc, a subnormal number starts with 0, and one that is rounded up may start with 2.
static void put_hexadecimal(struct Output *output, struct Specification *specification, struct Prefix prefix,
                            const struct Fields *fields)
{
    char digits[1 + LDBL_MANT_DIG / 4];
    const bool is_normal = fields->biased_exponent != 0;
    int last = 0;
    digits[0] = is_normal;
    for (int i = 1, bit = fields->fraction_bits - 4; bit >= 0; i++, bit -= 4) {
        digits[i] = (bit < 64 ? fields->fraction.low : fields->fraction.high) >> bit % 64 & 15;
        last = digits[i] != 0 ? i : last;
    }
    const int exponent = is_normal || last > 0 ? fields->biased_exponent + !is_normal - fields->bias : 0;
    const int precision = specification->precision < 0 ? last : specification->precision;
    if (precision < last) {
        const int next = digits[precision + 1];
        if (next > 8 || (next == 8 && (last > precision + 1 || digits[precision] & 1)))
            for (int i = precision; ++digits[i] == 16; i--)
                digits[i] = 0;
        last = precision;
    }
    for (int i = 0; i <= last; i++)
        digits[i] = hexadecimal_digits(is_upper(specification))[(int)digits[i]];
    prefix.text[prefix.length++] = '0';
    prefix.text[prefix.length++] = is_upper(specification) ? 'X' : 'x';
    struct Suffix suffix;
    set_exponent(&suffix, is_upper(specification) ? 'P' : 'p', exponent, 1);
    specification->precision = precision;
    put_number(output, specification, prefix, &(struct Decimal){digits, last + 1, 1}, &suffix);
}

void __faasm_format_float(struct Output *output, const struct Specification *given, const void *bits, bool is_long)
{
    uint64_t first, top;
    memcpy(&first, bits, sizeof first);
    memcpy(&top, (const char *)bits + (is_long ? sizeof first : 0), sizeof top);
    const int fraction_bits = (is_long ? LDBL_MANT_DIG : DBL_MANT_DIG) - 1, top_bits = fraction_bits % 64;
    const uint64_t top_fraction = top & ((1ULL << top_bits) - 1);
    const struct Fields fields = {
        .fraction = {is_long ? top_fraction : 0, is_long ? first : top_fraction},
        .fraction_bits = fraction_bits,
        .biased_exponent = (int)(top << 1 >> 1 >> top_bits),
        .bias = (is_long ? LDBL_MAX_EXP : DBL_MAX_EXP) - 1,
    };
    struct Specification specification = *given;
    const struct Prefix prefix = sign_prefix(top >> 63, specification.flags);
    if (fields.biased_exponent > 2 * fields.bias) {
        const bool is_nan = (fields.fraction.high | fields.fraction.low) != 0;
        specification.flags &= ~(unsigned)ZERO_PAD;
        const size_t trailing_spaces = __faasm_begin_field(output, &specification, prefix, 3);
        __faasm_put(output, is_upper(given) ? (is_nan ? "NAN" : "INF") : (is_nan ? "nan" : "inf"), 3);
        pad(output, ' ', trailing_spaces);
    } else if ((specification.conversion | 0x20) == 'a') {
        put_hexadecimal(output, &specification, prefix, &fields);
    } else {
        put_decimal(output, &specification, prefix, &fields);
    }
}
