// strtod and its variants. Nearly all decimal numbers are converted by one exact floating-point operation (Clinger,
// "How to Read Floating Point Numbers Accurately") or by a multiplication with an approximate power of ten (Lemire,
// "Number Parsing at a Gigabyte per Second"). Unlike Lemire's, the powers come from a small table and have a greater
// error. The cases that it leaves undecided, and all long doubles, are converted exactly by binary.c.
#define _GNU_SOURCE
#include <errno.h>
#include <float.h>
#include <locale.h>
#include <stdlib.h>
#include <string.h>

#include "binary.h"
#include "powers.h"

// 10^22 is the greatest power of ten that a double represents exactly.
#define MAX_EXACT_POWER 22

#define FORMAT(type) ((struct FloatFormat){type##_MANT_DIG, type##_MAX_EXP - 1})

// A decimal number without its sign: the digits times 10^exponent.
struct DecimalText {
    // The digits may include a point.
    const char *digits, *digits_end;
    size_t count;
    int64_t exponent;
    // The value of the digits, if there are at most MAX_WORD_DIGITS.
    uint64_t word;
};

static const double powers_of_ten[MAX_EXACT_POWER + 1] = {1e0,  1e1,  1e2,  1e3,  1e4,  1e5,  1e6,  1e7,
                                                          1e8,  1e9,  1e10, 1e11, 1e12, 1e13, 1e14, 1e15,
                                                          1e16, 1e17, 1e18, 1e19, 1e20, 1e21, 1e22};

static inline const char *accumulate_digits(const char *text, uint64_t *word)
{
    for (; is_digit(*text); text++)
        *word = *word * 10 + (unsigned)(*text - '0');
    return text;
}

// Returns the end of the number, which is valid only if it has digits.
static inline const char *scan_decimal(const char *text, struct DecimalText *number)
{
    *number = (struct DecimalText){.digits = text};
    text = accumulate_digits(text, &number->word);
    number->count = (size_t)(text - number->digits);
    if (*text == '.') {
        const char *const fraction = text + 1;
        text = accumulate_digits(fraction, &number->word);
        number->count += (size_t)(text - fraction);
        number->exponent = -(int64_t)(size_t)(text - fraction);
    }
    number->digits_end = text;
    number->exponent += parse_exponent(&text, 'e');
    return text;
}

static bool is_subnormal(uint64_t bits, struct FloatFormat format) { return bits >> (format.precision - 1) == 0; }

// Returns the bits of word * 10^power, or 0 if its rounding is uncertain or it is at the limits of the format.
static uint64_t approximate(uint64_t word, int64_t power, struct FloatFormat format)
{
    if (word == 0 || power < MIN_POWER || power > MAX_POWER)
        return 0;
    const int zeros = __builtin_clzll(word);
    const struct Wide product = scale(word << zeros, (int)power);
    const int top_bit = 62 + (int)(product.high >> 63);
    const int biased = scaling_exponent((int)power) - zeros + 64 + top_bit + format.bias;
    const int dropped = top_bit + 1 - format.precision + (biased < 1 ? 1 - biased : 0);
    if (dropped > top_bit || biased >= 2 * format.bias)
        return 0;
    const uint64_t half = 1ULL << (dropped - 1), rest = product.high & (2 * half - 1);
    if ((rest == half && product.low == 0) || (rest == half - 1 && ~product.low < SCALING_ERROR))
        return 0;
    const uint64_t rounded = (product.high >> dropped) + (rest >= half);
    if (biased < 1)
        return is_subnormal(rounded, format) ? rounded : 0;
    // The implicit bit adds one to the exponent, and so does a carry.
    return ((uint64_t)(biased - 1) << (format.precision - 1)) + rounded;
}

// The same for any number of digits. The number lies between its leading digits and their successor.
__attribute__((noinline)) static uint64_t approximate_long(const char *digits, const char *end, int64_t power,
                                                           struct FloatFormat format)
{
    uint64_t word = 0;
    bool has_more = false;
    for (int count = 0; digits < end; digits++) {
        if (*digits == '.')
            continue;
        if (count < MAX_WORD_DIGITS) {
            word = word * 10 + (unsigned)(*digits - '0');
            count += word != 0;
        } else {
            has_more |= *digits != '0';
            power++;
        }
    }
    const uint64_t bits = approximate(word, power, format);
    // So many digits might be exactly a subnormal number, which is no range error.
    return has_more && (is_subnormal(bits, format) || approximate(word + 1, power, format) != bits) ? 0 : bits;
}

// Returns the bits of a float or a double, or 0 if only an exact conversion can decide them.
static inline uint64_t convert_quickly(const struct DecimalText *number, struct FloatFormat format)
{
    if (number->count > MAX_WORD_DIGITS)
        return approximate_long(number->digits, number->digits_end, number->exponent, format);
    if (format.precision != DBL_MANT_DIG || number->word >> DBL_MANT_DIG != 0 ||
        number->exponent < -MAX_EXACT_POWER || number->exponent > MAX_EXACT_POWER)
        return approximate(number->word, number->exponent, format);
    const double integer = (double)(int64_t)number->word;
    const double value = number->exponent < 0 ? integer / powers_of_ten[-number->exponent]
                                              : integer * powers_of_ten[number->exponent];
    uint64_t bits;
    memcpy(&bits, &value, sizeof bits);
    return bits;
}

// As in glibc, errno is unchanged if there is no number.
static FloatBits parse(const char *text, char **end, struct FloatFormat format, bool *is_negative)
{
    const char *start = text;
    while (is_space(*start))
        start++;
    const bool has_minus = *start == '-';
    start += has_minus || *start == '+';
    struct DecimalText number;
    const char *number_end = scan_decimal(start, &number);
    FloatBits bits = 0;
    if (number.count == 0 || (start[0] == '0' && (start[1] | 0x20) == 'x')) {
        const char *other_end = text;
        bits = __faasm_parse_nondecimal(start, &other_end, format);
        number_end = other_end;
    } else if (number.word != 0 || number.count > MAX_WORD_DIGITS) {
        if (format.precision <= DBL_MANT_DIG)
            bits = convert_quickly(&number, format);
        if (bits == 0)
            bits = __faasm_convert_decimal(number.digits, number.digits_end, number.exponent, format);
        else if (is_subnormal((uint64_t)bits, format))
            errno = ERANGE;
    }
    if (end != NULL)
        *end = (char *)number_end;
    *is_negative = has_minus && number_end != text;
    return bits;
}

// Every locale has the number format of the C locale.
#define CONVERSION(type, name, format)                                                            \
    type name(const char *__restrict text, char **__restrict end)                                 \
    {                                                                                             \
        bool is_negative;                                                                         \
        FloatBits bits = parse(text, end, format, &is_negative);                                  \
        bits |= (FloatBits)is_negative << (8 * sizeof(type) - 1);                                 \
        type value;                                                                               \
        memcpy(&value, &bits, sizeof value);                                                      \
        return value;                                                                             \
    }                                                                                             \
    type name##_l(const char *__restrict text, char **__restrict end, locale_t locale)            \
    {                                                                                             \
        (void)locale;                                                                             \
        return name(text, end);                                                                   \
    }
CONVERSION(float, strtof, FORMAT(FLT))
CONVERSION(double, strtod, FORMAT(DBL))
CONVERSION(long double, strtold, FORMAT(LDBL))
