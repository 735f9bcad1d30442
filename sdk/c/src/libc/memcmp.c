// Compares memory.
#include <string.h>
#include <strings.h>

#include "scan.h"

INLINE v128_t equal_lanes(const unsigned char *left, const unsigned char *right)
{
    return wasm_i8x16_eq(wasm_v128_load(left), wasm_v128_load(right));
}

// One bit for each of 16 bytes that differs.
INLINE uint32_t different_bits(const unsigned char *left, const unsigned char *right)
{
    return wasm_i8x16_bitmask(equal_lanes(left, right)) ^ 0xffff;
}

INLINE int are_128_equal(const unsigned char *left, const unsigned char *right)
{
    v128_t equal = equal_lanes(left, right);
#pragma clang loop unroll(full)
    for (size_t at = 16; at < 128; at += 16)
        equal = wasm_v128_and(equal, equal_lanes(left + at, right + at));
    return wasm_i8x16_bitmask(equal) == 0xffff;
}

INLINE int difference(const unsigned char *left, const unsigned char *right, size_t at) { return left[at] - right[at]; }

REPLACEMENT int memcmp(const void *first, const void *second, size_t size)
{
    const unsigned char *left = first, *right = second;
    if (UNLIKELY(size == 0))
        return 0;
    if (size <= 16) {
        size_t at = 0;
        if (LIKELY(rest_of_page(left) >= 16 && rest_of_page(right) >= 16)) {
            at = __builtin_ctz(different_bits(left, right) | 1u << (size - 1));
        } else {
            while (at < size - 1 && left[at] == right[at])
                at++;
        }
        return difference(left, right, at);
    }
    for (; size > 32; size -= 32, left += 32, right += 32) {
        const uint32_t bits = different_bits(left, right) | different_bits(left + 16, right + 16) << 16;
        if (bits != 0)
            return difference(left, right, __builtin_ctz(bits));
        for (; UNLIKELY(size > 160) && are_128_equal(left + 32, right + 32); size -= 128)
            left += 128, right += 128;
    }
    // The last two vectors overlap each other, or bytes that are known to be equal.
    if (size < 16) {
        left -= 16 - size, right -= 16 - size;
        size = 16;
    }
    const size_t last = size - 16;
    const uint32_t bits = different_bits(left, right) | different_bits(left + last, right + last) << last;
    return difference(left, right, __builtin_ctz(bits | 1u << (size - 1)));
}

int bcmp(const void *first, const void *second, size_t size) ALIAS_OF(memcmp);
