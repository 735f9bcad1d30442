// The destination of the printf family, and what its files share.
#ifndef FAASM_CONVERSIONS_OUTPUT_H
#define FAASM_CONVERSIONS_OUTPUT_H

#include <stdarg.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct Output {
    char *buffer;
    size_t used, capacity;
    // Writes and empties the buffer. If it is null, the bytes that do not fit are only counted.
    void (*flush)(struct Output *);
    // The bytes that were flushed or did not fit.
    uint64_t earlier;
};

enum FormatFlag { LEFT_ALIGN = 1, PLUS_SIGN = 2, SPACE_SIGN = 4, ALTERNATE_FORM = 8, ZERO_PAD = 16 };

// A conversion specification, such as %-8.3f.
struct Specification {
    unsigned flags;
    // The precision is negative if there is none.
    int width, precision;
    char conversion;
};

// A sign followed by a base prefix, such as "-0x".
struct Prefix {
    char text[3];
    unsigned char length;
};

// Returns the length of the whole output, or -1 with errno set. The last part remains in the buffer.
int __faasm_format(struct Output *output, const char *format, va_list arguments);
// `bits` points to a double or a long double.
void __faasm_format_float(struct Output *output, const struct Specification *specification, const void *bits,
                          bool is_long);

void __faasm_put(struct Output *output, const char *text, size_t length);
void __faasm_put_repeated(struct Output *output, char character, size_t count);
// Writes what precedes a field of `length` bytes, namely padding and the prefix. Returns the number of spaces that must
// follow the field.
size_t __faasm_begin_field(struct Output *output, const struct Specification *specification, struct Prefix prefix,
                           size_t length);

static inline void put_character(struct Output *output, char character)
{
    if (output->used < output->capacity)
        output->buffer[output->used++] = character;
    else
        __faasm_put_repeated(output, character, 1);
}

static inline void pad(struct Output *output, char character, size_t count)
{
    if (count > 0)
        __faasm_put_repeated(output, character, count);
}

static inline struct Prefix sign_prefix(bool is_negative, unsigned flags)
{
    const char sign = is_negative ? '-' : flags & PLUS_SIGN ? '+' : flags & SPACE_SIGN ? ' ' : '\0';
    return (struct Prefix){{sign}, sign != '\0'};
}

#endif
