// Conversion of integers to and from digits. C++ includes this header too.
#ifndef FAASM_CONVERSIONS_DIGITS_H
#define FAASM_CONVERSIONS_DIGITS_H

#include <stdbool.h>
#include <stdint.h>

#define MAX_BASE 36
// So many decimal digits always fit into 64 bits.
#define MAX_WORD_DIGITS 19
// Decimal digits are produced in groups of eight, which fill a 64-bit word.
#define GROUP_DIGITS 8
#define GROUP_BASE 100000000

// The libc's versions of these two are function calls.
static inline bool is_digit(int character) { return (unsigned)character - '0' < 10; }

static inline bool is_space(int character) { return character == ' ' || (unsigned)character - '\t' < 5; }

// Returns MAX_BASE for a character that is not a digit in any base.
static inline unsigned digit_value(int character)
{
    const unsigned digit = (unsigned)character - '0', letter = (unsigned)(character | 0x20) - 'a';
    return digit < 10 ? digit : letter < 26 ? letter + 10 : MAX_BASE;
}

static inline const char *hexadecimal_digits(bool is_upper)
{
    return is_upper ? "0123456789ABCDEF" : "0123456789abcdef";
}

// Appends a digit to `value`, and returns false if the result does not fit.
static inline bool append_digit(uint64_t *value, unsigned base, unsigned digit)
{
    // The first comparison saves the division.
    const bool fits = *value < UINT64_MAX / MAX_BASE || *value <= (UINT64_MAX - digit) / base;
    *value = *value * base + digit;
    return fits;
}

// Writes eight digits, and returns how many of the first seven are leading zeros. Each step splits all the lanes of a
// word at once, and divides by multiplying with a reciprocal.
static inline int write_group(char *text, uint32_t group)
{
    const uint64_t fours = group / 10000 | (uint64_t)(group % 10000) << 32;
    const uint64_t hundreds = fours * 10486 >> 20 & 0x0000007f0000007f;
    const uint64_t pairs = hundreds | (fours - 100 * hundreds) << 16;
    const uint64_t tens = pairs * 103 >> 10 & 0x000f000f000f000f;
    const uint64_t digits = tens | (pairs - 10 * tens) << 8, characters = digits | 0x3030303030303030;
    __builtin_memcpy(text, &characters, GROUP_DIGITS);
    return __builtin_ctzll(digits | 1ULL << 56) / 8;
}

// Writes the digits so that they end at `end`, and returns their start. May overwrite all the 24 bytes before `end`.
static inline char *write_decimal(char *end, uint64_t value)
{
    for (; value >= GROUP_BASE; value /= GROUP_BASE)
        write_group(end -= GROUP_DIGITS, (uint32_t)(value % GROUP_BASE));
    end -= GROUP_DIGITS;
    return end + write_group(end, (uint32_t)value);
}

#endif
