// Correctly rounded decimal digits of a binary floating-point number.
#ifndef FAASM_CONVERSIONS_DECIMAL_H
#define FAASM_CONVERSIONS_DECIMAL_H

#include <stdbool.h>

#include "powers.h"

// significand * 2^exponent, within the range of a long double.
struct Binary {
    struct Wide significand;
    int exponent;
};

// 0.DIGITS * 10^point. The first digit is not zero, and all those after `count` are. Zero has no digits.
struct Decimal {
    char *digits;
    int count, point;
};

// Where to round: after this many significant digits, or after this many digits of the fraction.
struct Rounding {
    int digits;
    bool is_fixed;
};

// The bytes that the integer part can take, in whole groups of digits.
static inline int integer_capacity(int exponent) { return 48 + (exponent > 0 ? exponent / 3 : 0); }

// The size of the buffer that __faasm_to_decimal needs. A fraction has at most as many digits as bits.
static inline int decimal_capacity(int exponent, struct Rounding rounding)
{
    const int fraction_bits = exponent < 0 ? -exponent : 0;
    return integer_capacity(exponent) + (rounding.digits < fraction_bits ? rounding.digits : fraction_bits) + 32;
}

// Rounds to nearest, with ties to even. The digits of the result are in `buffer`.
struct Decimal __faasm_to_decimal(const struct Binary *number, struct Rounding rounding, char *buffer);

#endif
