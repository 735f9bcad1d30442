// The building blocks of the string functions, which examine 16 bytes per instruction.
//
// A vector may include bytes before or after a string, but only from a page that also holds a byte that the
// function is entitled to read. The neighbouring pages may be unmapped, or beyond the end of the memory.
#ifndef FAASM_SRC_LIBC_SCAN_H
#define FAASM_SRC_LIBC_SCAN_H

#include <stddef.h>
#include <stdint.h>
#include <wasm_simd128.h>

#include "replace.h"

// The smallest unit in which a node maps and protects memory.
#define PROTECTION_UNIT 4096
// The limit of a scan that only a match ends.
#define UNLIMITED SIZE_MAX

// What a matcher looks for. The meaning of the members is up to the matcher.
typedef struct {
    v128_t first, second;
} Pattern;

// Returns zero in exactly the lanes that match, so that a minimum combines several results.
typedef v128_t Matcher(v128_t bytes, Pattern pattern);

INLINE Pattern byte_pattern(int byte) { return (Pattern){.first = wasm_i8x16_splat((int8_t)byte)}; }

INLINE v128_t match_byte(v128_t bytes, Pattern pattern) { return wasm_v128_xor(bytes, pattern.first); }

INLINE unsigned char lower_byte(unsigned char byte) { return byte + ((unsigned)byte - 'A' < 26 ? 'a' - 'A' : 0); }

INLINE v128_t lower_bytes(v128_t bytes)
{
    // The sum moves the capitals to the 26 smallest signed values.
    const v128_t moved = wasm_i8x16_add(bytes, wasm_i8x16_splat(128 - 'A'));
    const v128_t capitals = wasm_i8x16_lt(moved, wasm_i8x16_splat(-128 + 26));
    return wasm_v128_or(bytes, wasm_v128_and(capitals, wasm_i8x16_splat('a' - 'A')));
}

// The number of bytes from this one to the end of its page.
INLINE size_t rest_of_page(const void *address) { return PROTECTION_UNIT - (uintptr_t)address % PROTECTION_UNIT; }

INLINE const char *align_down(const char *address, size_t alignment)
{
    return (const char *)((uintptr_t)address & -alignment);
}

// One bit for each lane that is zero.
INLINE uint32_t zero_lanes(v128_t bytes) { return wasm_i8x16_bitmask(wasm_i8x16_eq(bytes, wasm_i8x16_splat(0))); }

INLINE uint32_t zero_bits(v128_t low, v128_t high) { return zero_lanes(low) | zero_lanes(high) << 16; }

// One bit for each of 32 bytes.
INLINE uint32_t match_bits(const char *block, Matcher *match, Pattern pattern)
{
    return zero_bits(match(wasm_v128_load(block), pattern), match(wasm_v128_load(block + 16), pattern));
}

// Has a lane that is zero if any of 64 bytes matches.
INLINE v128_t match_64(const char *block, Matcher *match, Pattern pattern)
{
    return wasm_u8x16_min(
        wasm_u8x16_min(match(wasm_v128_load(block), pattern), match(wasm_v128_load(block + 16), pattern)),
        wasm_u8x16_min(match(wasm_v128_load(block + 32), pattern), match(wasm_v128_load(block + 48), pattern)));
}

// Whether an offset is within a limit. For the constant UNLIMITED, this takes no instruction.
INLINE int is_within(size_t offset, size_t limit)
{
    return (__builtin_constant_p(limit) && limit == UNLIMITED) || offset < limit;
}

// Returns the offset of the first match. If there is none before `limit`, which must not be 0, the result is at
// least `limit`.
INLINE size_t scan(const char *text, size_t limit, Matcher *match, Pattern pattern)
{
    const char *block = align_down(text, 32);
    uint32_t bits = LIKELY(rest_of_page(text) >= 32) ? match_bits(text, match, pattern)
                                                     : match_bits(block, match, pattern) >> (text - block);
    if (bits != 0)
        return __builtin_ctz(bits);
    for (block += 32; is_within(block - text, limit); block += 32) {
        if ((bits = match_bits(block, match, pattern)) != 0)
            return (size_t)(block - text) + __builtin_ctz(bits);
        // Most strings are short. In the others, skip larger blocks until one has a match.
        if (UNLIKELY((size_t)(block - text) > 128) && (uintptr_t)block % 128 == 96) {
            const char *next = block + 32;
            while (is_within(next - text, limit) &&
                   !zero_lanes(wasm_u8x16_min(match_64(next, match, pattern), match_64(next + 64, match, pattern))))
                next += 128;
            block = next - 32;
        }
    }
    return limit;
}

#endif
