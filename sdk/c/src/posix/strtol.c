// strtol and its variants. As in glibc, errno is unchanged if there are no digits; the libc's would set EINVAL, which
// programs take for a malformed number where they expect the end of a list.
#include <errno.h>
#include <inttypes.h>
#include <limits.h>
#include <stdbool.h>
#include <stdlib.h>

#include "../conversions/digits.h"

// `max` is the greatest value of the result type.
static unsigned long long scan(const char *text, char **end, int base, unsigned long long max, bool is_signed)
{
    if (end != NULL)
        *end = (char *)text;
    if (base < 0 || base == 1 || base > MAX_BASE) {
        errno = EINVAL;
        return 0;
    }
    while (is_space(*text))
        text++;
    const bool is_negative = *text == '-';
    text += *text == '-' || *text == '+';
    if ((base == 0 || base == 16) && text[0] == '0' && (text[1] | 0x20) == 'x' && digit_value(text[2]) < 16) {
        text += 2;
        base = 16;
    } else if (base == 0) {
        base = *text == '0' ? 8 : 10;
    }
    const char *const digits = text;
    const unsigned long long limit = max + (is_signed && is_negative);
    uint64_t value = 0;
    bool fits = true;
    if (base == 10)
        for (; is_digit(*text) && text - digits < MAX_WORD_DIGITS; text++)
            value = value * 10 + (unsigned)(*text - '0');
    for (unsigned digit; (digit = digit_value(*text)) < (unsigned)base; text++)
        fits &= append_digit(&value, (unsigned)base, digit);
    if (end != NULL && text != digits)
        *end = (char *)text;
    if (!fits || value > limit) {
        errno = ERANGE;
        return limit;
    }
    return is_negative ? -value : value;
}

#define CONVERSION(type, name, max, is_signed)                                                    \
    type name(const char *__restrict text, char **__restrict end, int base)                       \
    {                                                                                             \
        return (type)scan(text, end, base, max, is_signed);                                       \
    }
CONVERSION(long, strtol, LONG_MAX, true)
CONVERSION(long long, strtoll, LLONG_MAX, true)
CONVERSION(intmax_t, strtoimax, INTMAX_MAX, true)
CONVERSION(unsigned long, strtoul, ULONG_MAX, false)
CONVERSION(unsigned long long, strtoull, ULLONG_MAX, false)
CONVERSION(uintmax_t, strtoumax, UINTMAX_MAX, false)
