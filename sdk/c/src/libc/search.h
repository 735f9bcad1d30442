// Finds a substring. Vectors select the positions at which two of its bytes match, and these are then verified.
// That takes quadratic time for repetitive input, so the search switches to the two-way algorithm (Crochemore and
// Perrin, 1991), which is linear, as soon as verification dominates.
#ifndef FAASM_SRC_LIBC_SEARCH_H
#define FAASM_SRC_LIBC_SEARCH_H

#include <string.h>

#include "compare.h"

// The work that verification may do before it is weighed against the progress of the search.
#define VERIFICATION_ALLOWANCE 256

typedef struct {
    const char *bytes;
    size_t size;
} Span;

typedef struct {
    size_t start, period;
} Suffix;

// The greatest suffix in ascending (1) or descending (-1) order of the bytes.
INLINE Suffix maximal_suffix(Span needle, int order, enum LetterCase letter_case)
{
    Suffix best = {0, 1};
    for (size_t rival = 1, matched = 0; rival + matched < needle.size;) {
        const int difference = order * (byte_at(needle.bytes + rival + matched, letter_case) -
                                        byte_at(needle.bytes + best.start + matched, letter_case));
        if (difference > 0) {
            best = (Suffix){rival++, 1};
            matched = 0;
        } else if (difference < 0) {
            rival += matched + 1;
            best.period = rival - best.start;
            matched = 0;
        } else if (++matched == best.period) {
            rival += best.period;
            matched = 0;
        }
    }
    return best;
}

// The first offset from `at` on at which the bytes differ, or at least `end`.
INLINE size_t first_mismatch(const char *left, const char *right, size_t at, size_t end, enum LetterCase letter_case)
{
    while (at < end && byte_at(left + at, letter_case) == byte_at(right + at, letter_case))
        at++;
    return at;
}

NOINLINE char *search_two_way(Span text, Span needle, enum LetterCase letter_case)
{
    const Suffix ascending = maximal_suffix(needle, 1, letter_case);
    const Suffix descending = maximal_suffix(needle, -1, letter_case);
    const Suffix suffix = ascending.start > descending.start ? ascending : descending;
    const size_t split = suffix.start, right_size = needle.size - split;
    const int is_periodic = first_mismatch(needle.bytes, needle.bytes + suffix.period, 0, split, letter_case) == split;
    const size_t shift = is_periodic ? suffix.period : (split > right_size ? split : right_size) + 1;
    // `known` is the length of the prefix that matches already.
    for (size_t at = 0, known = 0; at + needle.size <= text.size;) {
        const char *const window = text.bytes + at;
        const size_t mismatch =
            first_mismatch(needle.bytes, window, split > known ? split : known, needle.size, letter_case);
        if (mismatch < needle.size) {
            at += mismatch - split + 1;
            known = 0;
        } else if (first_mismatch(needle.bytes, window, known, split, letter_case) >= split) {
            return (char *)window;
        } else {
            at += shift;
            known = is_periodic ? needle.size - shift : 0;
        }
    }
    return NULL;
}

// Measures the text piece by piece, so that the time does not depend on what follows the match.
NOINLINE char *search_string_two_way(const char *text, const char *needle, enum LetterCase letter_case)
{
    const size_t needle_size = strlen(needle);
    const size_t piece = needle_size < SIZE_MAX / 8 ? 4 * needle_size + 1024 : SIZE_MAX;
    for (;; text += piece - needle_size + 1) {
        const size_t size = strnlen(text, piece);
        char *const found = search_two_way((Span){text, size}, (Span){needle, needle_size}, letter_case);
        if (found != NULL || size < piece)
            return found;
    }
}

// Zero in the lanes that end the text, or that hold the pattern's second character after its first.
INLINE v128_t match_pair_or_end(v128_t previous, v128_t bytes, Pattern pair)
{
    const v128_t before =
        wasm_i8x16_shuffle(previous, bytes, 15, 16, 17, 18, 19, 20, 21, 22, 23, 24, 25, 26, 27, 28, 29, 30);
    return wasm_u8x16_min(bytes, wasm_v128_or(wasm_v128_xor(before, pair.first), wasm_v128_xor(bytes, pair.second)));
}

// The needle has at least two characters.
INLINE char *search_string(const char *text, const char *needle, enum LetterCase letter_case)
{
    const Pattern pair = {wasm_i8x16_splat((int8_t)byte_at(needle, letter_case)),
                          wasm_i8x16_splat((int8_t)byte_at(needle + 1, letter_case))};
    if (*text == '\0')
        return NULL;
    // A pair ends at the second character at the earliest.
    const char *block = align_down(text + 1, 32);
    uint32_t valid = UINT32_MAX << (text + 1 - block);
    v128_t previous = wasm_i8x16_splat((int8_t)byte_at(text, letter_case));
    for (size_t work = 0;; block += 32, valid = UINT32_MAX) {
        const v128_t low = bytes_at(block, letter_case), high = bytes_at(block + 16, letter_case);
        uint32_t stops = zero_bits(match_pair_or_end(previous, low, pair), match_pair_or_end(low, high, pair)) & valid;
        for (previous = high; stops != 0; stops &= stops - 1) {
            const char *const candidate = block + __builtin_ctz(stops) - 1;
            if (candidate[1] == '\0')
                return NULL;
            size_t at = 2;
            while (needle[at] != '\0' && byte_at(needle + at, letter_case) == byte_at(candidate + at, letter_case))
                at++;
            if (needle[at] == '\0')
                return (char *)candidate;
            if ((work += at) / 2 > (size_t)(candidate - text) + VERIFICATION_ALLOWANCE)
                return search_string_two_way(candidate, needle, letter_case);
        }
    }
}

#endif
