// Compares strings, with or without regard to case.
#ifndef FAASM_SRC_LIBC_COMPARE_H
#define FAASM_SRC_LIBC_COMPARE_H

#include "scan.h"

// Only ASCII letters have a case in the locales of the libc.
enum LetterCase { MATCH_CASE, IGNORE_CASE };

INLINE unsigned char byte_at(const char *text, enum LetterCase letter_case)
{
    return letter_case == IGNORE_CASE ? lower_byte(*text) : (unsigned char)*text;
}

INLINE v128_t bytes_at(const char *text, enum LetterCase letter_case)
{
    return letter_case == IGNORE_CASE ? lower_bytes(wasm_v128_load(text)) : wasm_v128_load(text);
}

// Zero in the lanes in which the strings differ or end.
INLINE v128_t common_bytes(const char *left, const char *right, enum LetterCase letter_case)
{
    const v128_t bytes = bytes_at(left, letter_case);
    return wasm_u8x16_min(bytes, wasm_i8x16_eq(bytes, bytes_at(right, letter_case)));
}

// One bit for each of 32 positions at which the strings differ or end.
INLINE uint32_t stop_bits(const char *left, const char *right, enum LetterCase letter_case)
{
    return zero_bits(common_bytes(left, right, letter_case), common_bytes(left + 16, right + 16, letter_case));
}

INLINE int are_128_common(const char *left, const char *right, enum LetterCase letter_case)
{
    v128_t common = common_bytes(left, right, letter_case);
#pragma clang loop unroll(full)
    for (size_t at = 16; at < 128; at += 16)
        common = wasm_u8x16_min(common, common_bytes(left + at, right + at, letter_case));
    return zero_lanes(common) == 0;
}

// Returns the first offset at which the strings differ or end. If there is none before `limit`, the result is at
// least `limit`.
INLINE size_t common_length(const char *left, const char *right, size_t limit, enum LetterCase letter_case)
{
    size_t at = 0;
    while (is_within(at, limit)) {
        // The strings are aligned differently, so each round ends where one of them enters another page.
        const size_t left_rest = rest_of_page(left + at), right_rest = rest_of_page(right + at);
        const size_t end = at + (left_rest < right_rest ? left_rest : right_rest);
        if (UNLIKELY(end < 32)) {
            if (left[at] == '\0' || byte_at(left + at, letter_case) != byte_at(right + at, letter_case))
                break;
            at++;
            continue;
        }
        uint32_t bits;
        for (; at < end - 32; at += 32) {
            if ((bits = stop_bits(left + at, right + at, letter_case)) != 0)
                return at + __builtin_ctz(bits);
            // Most strings are short. In the others, skip larger blocks.
            if (UNLIKELY(at >= 128) && at % 128 < 32) {
                while (end - at > 160 && is_within(at + 160, limit) &&
                       are_128_common(left + at + 32, right + at + 32, letter_case))
                    at += 128;
            }
            if (!is_within(at + 32, limit))
                return limit;
        }
        if ((bits = stop_bits(left + end - 32, right + end - 32, letter_case)) != 0)
            return end - 32 + __builtin_ctz(bits);
        at = end;
    }
    return at;
}

INLINE int order_at(const char *left, const char *right, size_t at, size_t limit, enum LetterCase letter_case)
{
    return is_within(at, limit) ? byte_at(left + at, letter_case) - byte_at(right + at, letter_case) : 0;
}

NOINLINE int compare_matching_case(const char *left, const char *right, size_t limit)
{
    return order_at(left, right, common_length(left, right, limit, MATCH_CASE), limit, MATCH_CASE);
}

NOINLINE int compare_ignoring_case(const char *left, const char *right, size_t limit)
{
    return order_at(left, right, common_length(left, right, limit, IGNORE_CASE), limit, IGNORE_CASE);
}

// Short strings are compared without a loop, which needs fewer registers and no check for preemption.
INLINE int compare_strings(const char *left, const char *right, size_t limit, enum LetterCase letter_case)
{
    if (LIKELY(is_within(0, limit) && rest_of_page(left) >= 128 && rest_of_page(right) >= 128)) {
#pragma clang loop unroll(full)
        for (size_t at = 0; at < 128; at += 32) {
            const uint32_t bits = stop_bits(left + at, right + at, letter_case);
            if (bits != 0)
                return order_at(left, right, at + __builtin_ctz(bits), limit, letter_case);
            if (!is_within(at + 32, limit))
                return 0;
        }
        left += 128, right += 128, limit -= 128;
    }
    return (letter_case == IGNORE_CASE ? compare_ignoring_case : compare_matching_case)(left, right, limit);
}

#endif
