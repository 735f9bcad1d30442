// Finds a substring in a string or in memory.
#define _GNU_SOURCE
#include <string.h>

#include "search.h"

REPLACEMENT char *strstr(const char *text, const char *needle)
{
    if (needle[0] == '\0')
        return (char *)text;
    return needle[1] == '\0' ? strchr(text, needle[0]) : search_string(text, needle, MATCH_CASE);
}

// One bit for each of `count` positions, at most 32, at which the needle's first and last bytes match.
INLINE uint32_t candidate_bits(const char *text, size_t count, size_t last, Pattern first_byte, Pattern last_byte)
{
    if (LIKELY(count >= 32 || (rest_of_page(text) >= 32 && rest_of_page(text + last) >= 32))) {
        const uint32_t bits = match_bits(text, match_byte, first_byte) & match_bits(text + last, match_byte, last_byte);
        return count >= 32 ? bits : bits & ((1u << count) - 1);
    }
    return (1u << count) - 1;
}

REPLACEMENT void *memmem(const void *memory, size_t size, const void *sought, size_t needle_size)
{
    const char *const text = memory, *const needle = sought;
    if (needle_size == 0)
        return (void *)text;
    if (needle_size > size)
        return NULL;
    const size_t last = needle_size - 1, positions = size - last;
    const Pattern first_byte = byte_pattern(needle[0]), last_byte = byte_pattern(needle[last]);
    uint64_t work = 0;
    for (size_t block = 0; block < positions; block += 32) {
        uint32_t bits = candidate_bits(text + block, positions - block, last, first_byte, last_byte);
        for (; bits != 0; bits &= bits - 1) {
            const size_t at = block + __builtin_ctz(bits);
            if (memcmp(text + at, needle, needle_size) == 0)
                return (void *)(text + at);
            // The unit of work is a vector.
            if ((work += needle_size / 16 + 4) > (uint64_t)at + needle_size + VERIFICATION_ALLOWANCE)
                return search_two_way((Span){text + at, size - at}, (Span){needle, needle_size}, MATCH_CASE);
        }
    }
    return NULL;
}
