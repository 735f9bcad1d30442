// The syntax that the formats of printf and scanf have in common.
#ifndef FAASM_CONVERSIONS_DIRECTIVE_H
#define FAASM_CONVERSIONS_DIRECTIVE_H

#include <limits.h>
#include <stddef.h>

#include "digits.h"

// As in glibc, ll, L and q are synonyms. size_t and ptrdiff_t have the size of a long.
enum LengthModifier { LENGTH_DEFAULT, LENGTH_CHAR, LENGTH_SHORT, LENGTH_LONG, LENGTH_LONG_LONG };

// Returns 0 if there are no digits, and -1 if the number exceeds INT_MAX.
static inline int parse_count(const char **format)
{
    int64_t count = 0;
    for (; is_digit(**format); ++*format)
        count = count > INT_MAX ? count : count * 10 + (**format - '0');
    return count > INT_MAX ? -1 : (int)count;
}

// Parses an argument's position, such as "2$". Returns 0 and consumes nothing if there is none.
static inline int parse_position(const char **format)
{
    const char *end = *format;
    const int position = parse_count(&end);
    if (position <= 0 || *end != '$')
        return 0;
    *format = end + 1;
    return position;
}

static inline enum LengthModifier parse_length_modifier(const char **format)
{
    switch (*(*format)++) {
    case 'h':
        return **format == 'h' ? (++*format, LENGTH_CHAR) : LENGTH_SHORT;
    case 'l':
        return **format == 'l' ? (++*format, LENGTH_LONG_LONG) : LENGTH_LONG;
    case 'z':
    case 'Z':
    case 't':
        return LENGTH_LONG;
    case 'j':
    case 'L':
    case 'q':
        return LENGTH_LONG_LONG;
    default:
        --*format;
        return LENGTH_DEFAULT;
    }
}

static inline void store_integer(void *target, enum LengthModifier length, uint64_t value)
{
    switch (length) {
    case LENGTH_CHAR:
        *(unsigned char *)target = (unsigned char)value;
        break;
    case LENGTH_SHORT:
        *(unsigned short *)target = (unsigned short)value;
        break;
    case LENGTH_DEFAULT:
        *(unsigned *)target = (unsigned)value;
        break;
    case LENGTH_LONG:
        *(unsigned long *)target = (unsigned long)value;
        break;
    case LENGTH_LONG_LONG:
        *(unsigned long long *)target = value;
        break;
    }
}

#endif
