// Compares and searches strings without regard to case.
#define _GNU_SOURCE
#include <string.h>
#include <strings.h>

#include "search.h"

REPLACEMENT int strcasecmp(const char *left, const char *right)
{
    return compare_strings(left, right, UNLIMITED, IGNORE_CASE);
}

REPLACEMENT int strncasecmp(const char *left, const char *right, size_t limit)
{
    return compare_strings(left, right, limit, IGNORE_CASE);
}

INLINE v128_t match_letter_or_end(v128_t bytes, Pattern pattern)
{
    return wasm_u8x16_min(bytes, match_byte(lower_bytes(bytes), pattern));
}

REPLACEMENT char *strcasestr(const char *text, const char *needle)
{
    if (needle[0] == '\0')
        return (char *)text;
    if (needle[1] != '\0')
        return search_string(text, needle, IGNORE_CASE);
    text += scan(text, UNLIMITED, match_letter_or_end, byte_pattern(lower_byte(needle[0])));
    return *text != '\0' ? (char *)text : NULL;
}
