// The last occurrence of a byte in memory or in a string.
#define _GNU_SOURCE
#include <string.h>

#include "scan.h"

INLINE char *find_last(const char *start, int byte, size_t size)
{
    const Pattern pattern = byte_pattern(byte);
    for (; size >= 32; size -= 32) {
        const uint32_t bits = match_bits(start + size - 32, match_byte, pattern);
        if (bits != 0)
            return (char *)start + size - 1 - __builtin_clz(bits);
        while (size >= 128 && !zero_lanes(match_64(start + size - 96, match_byte, pattern)))
            size -= 64;
    }
    if (size == 0)
        return NULL;
    // Near the end of a page, the vectors end with the bytes instead of starting with them.
    const uint32_t bits = LIKELY(rest_of_page(start) >= 32)
                              ? match_bits(start, match_byte, pattern) << (32 - size)
                              : match_bits(start + size - 32, match_byte, pattern) & UINT32_MAX << (32 - size);
    return bits != 0 ? (char *)start + size - 1 - __builtin_clz(bits) : NULL;
}

// The libc calls the function by this name.
REPLACEMENT void *__memrchr(const void *memory, int byte, size_t size) { return find_last(memory, byte, size); }

void *memrchr(const void *memory, int byte, size_t size) ALIAS_OF(__memrchr);

REPLACEMENT char *strrchr(const char *text, int character)
{
    return find_last(text, character, scan(text, UNLIMITED, match_byte, byte_pattern(0)) + 1);
}
