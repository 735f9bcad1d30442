// Correctly rounded conversion of text to the IEEE 754 binary formats: the general cases, which strtod.c falls back on.
// The functions return the bits of a nonnegative number, and set errno to ERANGE as glibc does.
#ifndef FAASM_CONVERSIONS_BINARY_H
#define FAASM_CONVERSIONS_BINARY_H

#include <stdbool.h>
#include <stdint.h>

#include "digits.h"

// Greater exponents are saturated. No number of digits that fits into memory can compensate for this one.
#define MAX_WRITTEN_EXPONENT (1LL << 40)

typedef unsigned __int128 FloatBits;

struct FloatFormat {
    // The precision includes the implicit bit.
    int precision, bias;
};

// Converts digits, which may include a point, times 10^exponent. The exponent applies to the last digit.
FloatBits __faasm_convert_decimal(const char *digits, const char *end, int64_t exponent, struct FloatFormat format);
// Parses a hexadecimal number, an infinity or a NaN. Leaves `*end` unchanged if `text` starts with none of them.
FloatBits __faasm_parse_nondecimal(const char *text, const char **end, struct FloatFormat format);

// Parses an exponent that starts with the lowercase `letter` or its capital. Returns 0 and consumes nothing if there is
// none.
static inline int64_t parse_exponent(const char **text, char letter)
{
    if ((**text | 0x20) != letter)
        return 0;
    const char *next = *text + 1;
    const bool is_negative = *next == '-';
    next += is_negative || *next == '+';
    int64_t exponent = 0;
    for (; is_digit(*next); *text = ++next)
        exponent = exponent > MAX_WRITTEN_EXPONENT ? exponent : exponent * 10 + (*next - '0');
    return is_negative ? -exponent : exponent;
}

#endif
