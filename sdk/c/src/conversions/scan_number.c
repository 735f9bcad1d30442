// The numeric conversions of the scanf family. As in glibc, an incomplete exponent or base prefix is consumed and
// ignored, so that "1e" is 1 and "0x" is the integer 0.
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "input.h"

// Longer numbers are collected on the heap.
#define LOCAL_CAPACITY 128

// The text of a floating-point number, as it is read from a field of the input.
struct Token {
    struct Input *input;
    size_t width;
    char *text;
    size_t length, capacity;
    bool is_out_of_memory;
    char local[LOCAL_CAPACITY];
};

bool __faasm_scan_word(struct Input *input, size_t *width, const char *word)
{
    for (; *word != '\0'; word++) {
        const int next = peek_within(input, *width);
        if (next == EOF)
            return false;
        // As in glibc, a byte that does not match is consumed too.
        input->position++;
        --*width;
        if ((digit_value(next) < MAX_BASE ? next | 0x20 : next) != *word)
            return false;
    }
    return true;
}

bool __faasm_scan_integer(struct Input *input, size_t width, unsigned base, bool is_signed, uint64_t *result)
{
    int next = peek(input);
    const bool is_negative = next == '-';
    if (is_negative || next == '+')
        next = advance(input, &width);
    bool has_digits = next == '0', fits = true;
    if (has_digits) {
        next = advance(input, &width);
        if ((base == 0 || base == 16) && (next | 0x20) == 'x') {
            next = advance(input, &width);
            base = 16;
        }
    }
    if (base == 0)
        base = has_digits ? 8 : 10;
    uint64_t value = 0;
    for (unsigned digit; (digit = digit_value(next)) < base; next = advance(input, &width)) {
        fits &= append_digit(&value, base, digit);
        has_digits = true;
    }
    const uint64_t limit = is_signed ? (uint64_t)INT64_MAX + is_negative : UINT64_MAX;
    if (fits && value <= limit) {
        *result = is_negative ? -value : value;
    } else {
        errno = ERANGE;
        *result = limit;
    }
    return has_digits;
}

__attribute__((noinline)) static void grow(struct Token *token)
{
    const bool is_local = token->text == token->local;
    char *const old = is_local ? NULL : token->text;
    char *const text = token->capacity > SIZE_MAX / 2 ? NULL : realloc(old, 2 * token->capacity);
    if (text == NULL) {
        // The rest of the number is read and discarded.
        token->is_out_of_memory = true;
        token->length = 0;
        return;
    }
    token->text = is_local ? memcpy(text, token->local, token->length) : text;
    token->capacity *= 2;
}

// Appends the byte that was peeked at, and peeks at the next one.
__attribute__((noinline)) static int take(struct Token *token, int byte)
{
    token->text[token->length++] = (char)byte;
    if (token->length == token->capacity)
        grow(token);
    return advance(token->input, &token->width);
}

// Like `take` for a digit, but also takes the decimal digits that follow it, as far as that needs no refill or growth.
static int take_digits(struct Token *token)
{
    const unsigned char *const from = token->input->position;
    char *const to = token->text + token->length;
    const size_t available = (size_t)(token->input->end - from), space = token->capacity - token->length;
    const size_t limit = MIN(MIN(available, space), token->width);
    size_t count = 0;
    for (; count + 1 < limit && is_digit(from[count + 1]); count++)
        to[count] = (char)from[count];
    token->input->position += count;
    token->length += count;
    token->width -= count;
    return take(token, from[count]);
}

// Reads "nan" or "nan(...)". The latter is in the C standard, and in glibc from version 2.41.
static bool collect_nan(struct Token *token)
{
    if (!__faasm_scan_word(token->input, &token->width, "nan"))
        return false;
    memcpy(token->text + token->length, "nan", 3);
    token->length += 3;
    int next = peek_within(token->input, token->width);
    if (next != '(')
        return true;
    do
        next = take(token, next);
    while (digit_value(next) < MAX_BASE || next == '_');
    if (next != ')')
        return false;
    // Nothing can follow, so the input must not be touched again.
    token->width = 1;
    take(token, next);
    return true;
}

static bool collect_infinity(struct Token *token)
{
    memcpy(token->text + token->length, "inf", 3);
    token->length += 3;
    if (!__faasm_scan_word(token->input, &token->width, "inf"))
        return false;
    return (peek_within(token->input, token->width) | 0x20) != 'i' ||
           __faasm_scan_word(token->input, &token->width, "inity");
}

static bool collect_float(struct Token *token)
{
    int next = peek(token->input);
    if (next == '-' || next == '+')
        next = take(token, next);
    if ((next | 0x20) == 'n')
        return collect_nan(token);
    if ((next | 0x20) == 'i')
        return collect_infinity(token);
    unsigned base = 10;
    bool has_digits = next == '0', has_point = false;
    if (has_digits) {
        next = take(token, next);
        if ((next | 0x20) == 'x' && token->width > 1) {
            next = take(token, next);
            base = 16;
            has_digits = false;
        }
    }
    while (digit_value(next) < base || (next == '.' && !has_point)) {
        has_point |= next == '.';
        has_digits |= next != '.';
        next = next == '.' ? take(token, next) : take_digits(token);
    }
    if (has_digits && (next | 0x20) == (base == 16 ? 'p' : 'e')) {
        next = take(token, next);
        if (next == '-' || next == '+')
            next = take(token, next);
        while (is_digit(next))
            next = take(token, next);
    }
    return has_digits || (base == 16 && has_point);
}

bool __faasm_scan_float(struct Input *input, size_t width, enum LengthModifier length, void *target)
{
    // An initializer would clear the whole buffer.
    struct Token token;
    token.input = input;
    token.width = width;
    token.text = token.local;
    token.length = 0;
    token.capacity = LOCAL_CAPACITY;
    token.is_out_of_memory = false;
    const bool matches = collect_float(&token) && !token.is_out_of_memory;
    if (matches && target != NULL) {
        token.text[token.length] = '\0';
        if (length == LENGTH_LONG_LONG)
            *(long double *)target = strtold(token.text, NULL);
        else if (length == LENGTH_LONG)
            *(double *)target = strtod(token.text, NULL);
        else
            *(float *)target = strtof(token.text, NULL);
    }
    if (token.text != token.local)
        free(token.text);
    return matches;
}
