// The source of the scanf family, and what its files share.
#ifndef FAASM_CONVERSIONS_INPUT_H
#define FAASM_CONVERSIONS_INPUT_H

#include <stdarg.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdio.h>

#include "directive.h"

struct Input {
    // The bytes that are available, and the next one of them.
    const unsigned char *start, *position, *end;
    // Replaces these bytes by at least one more, or returns false. It is null after the end of the input.
    bool (*refill)(struct Input *);
    // The number of bytes before `start`.
    size_t earlier;
};

// Returns what scanf does.
int __faasm_scan(struct Input *input, const char *format, va_list arguments);

// These read at most `width` bytes, and return whether they matched. The target may be null. A base of 0 is taken from
// the number's prefix.
bool __faasm_scan_integer(struct Input *input, size_t width, unsigned base, bool is_signed, uint64_t *value);
bool __faasm_scan_float(struct Input *input, size_t width, enum LengthModifier length, void *target);
// Matches a lowercase word in any case, and deducts what it has read from `width`.
bool __faasm_scan_word(struct Input *input, size_t *width, const char *word);

int __faasm_refill_and_peek(struct Input *input);

// Returns the next byte without consuming it, or EOF.
static inline int peek(struct Input *input)
{
    return input->position != input->end ? *input->position : __faasm_refill_and_peek(input);
}

// At the end of a field this does not touch the input, which could block.
static inline int peek_within(struct Input *input, size_t width) { return width > 0 ? peek(input) : EOF; }

// Consumes the byte that was peeked at, and peeks at the next one of the field.
static inline int advance(struct Input *input, size_t *width)
{
    input->position++;
    return peek_within(input, --*width);
}

#endif
