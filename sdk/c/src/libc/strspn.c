// The length of a prefix whose characters are all in a set, or all outside it. The libc's strpbrk, strsep and
// strtok use these functions.
//
// A set is a matrix of 16 by 16 bits. The low half of a byte selects a lane, and its high half a bit of that lane:
// in the first vector for ASCII, and in the second for the other bytes.
#include <string.h>

#include "scan.h"

// A swizzle yields 0 for an index above 15, so keeping the top bit makes each byte select from only one vector.
INLINE v128_t lanes_of(v128_t bytes) { return wasm_v128_and(bytes, wasm_i8x16_splat((int8_t)0x8f)); }

INLINE v128_t flip_top_bits(v128_t bytes) { return wasm_v128_xor(bytes, wasm_i8x16_splat(INT8_MIN)); }

// The set of a single byte is a window of 32 bytes into the row for its bit.
static const uint8_t single_bits[8][64] = {
    {[31] = 1}, {[31] = 2}, {[31] = 4}, {[31] = 8}, {[31] = 16}, {[31] = 32}, {[31] = 64}, {[31] = 128},
};

INLINE Pattern set_of(const char *members)
{
    Pattern set = {wasm_i8x16_splat(0), wasm_i8x16_splat(0)};
    for (unsigned member; (member = (unsigned char)*members) != 0; members++) {
        const uint8_t *const window = &single_bits[member >> 4 & 7][31 - (member & 15) - (member >> 7) * 16];
        set.first = wasm_v128_or(set.first, wasm_v128_load(window));
        set.second = wasm_v128_or(set.second, wasm_v128_load(window + 16));
    }
    return set;
}

INLINE v128_t match_outside(v128_t bytes, Pattern set)
{
    const v128_t powers = wasm_i8x16_const(1, 2, 4, 8, 16, 32, 64, -128, 1, 2, 4, 8, 16, 32, 64, -128);
    const v128_t lanes = lanes_of(bytes);
    const v128_t rows =
        wasm_v128_or(wasm_i8x16_swizzle(set.first, lanes), wasm_i8x16_swizzle(set.second, flip_top_bits(lanes)));
    return wasm_v128_and(rows, wasm_i8x16_swizzle(powers, wasm_u8x16_shr(bytes, 4)));
}

REPLACEMENT size_t strspn(const char *text, const char *accepted)
{
    // Tokenizers mostly skip no delimiter or one, which is not worth building a set.
    if (LIKELY(rest_of_page(accepted) >= 32)) {
        const uint32_t ends = match_bits(accepted, match_byte, byte_pattern(0)), members = (ends & -ends) - 1;
        for (size_t length = 0; ends != 0 && length < 2; length++) {
            if ((match_bits(accepted, match_byte, byte_pattern(text[length])) & members) == 0)
                return length;
        }
    }
    return scan(text, UNLIMITED, match_outside, set_of(accepted));
}

REPLACEMENT size_t strcspn(const char *text, const char *rejected)
{
    const Pattern set = set_of(rejected);
    const v128_t terminator = wasm_i32x4_const(1, 0, 0, 0);
    const Pattern complement = {wasm_v128_not(wasm_v128_or(set.first, terminator)), wasm_v128_not(set.second)};
    return scan(text, UNLIMITED, match_outside, complement);
}
