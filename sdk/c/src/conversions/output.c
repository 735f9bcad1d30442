// Buffering and padding for the printf family.
#include "output.h"

#include <string.h>

// Up to this length, a few overlapping moves are faster than a bulk memory instruction.
#define MAX_SMALL_COPY 32

static inline void copy(char *to, const char *from, size_t length)
{
    if (length > MAX_SMALL_COPY) {
        memmove(to, from, length);
    } else if (length >= 16) {
        memmove(to, from, 16);
        memmove(to + length - 16, from + length - 16, 16);
    } else if (length >= 8) {
        memmove(to, from, 8);
        memmove(to + length - 8, from + length - 8, 8);
    } else if (length >= 4) {
        memmove(to, from, 4);
        memmove(to + length - 4, from + length - 4, 4);
    } else if (length > 0) {
        to[0] = from[0];
        to[length / 2] = from[length / 2];
        to[length - 1] = from[length - 1];
    }
}

// Writes `text`, or copies of `character` if `text` is null.
__attribute__((noinline)) static void put_in_parts(struct Output *output, const char *text, char character,
                                                   size_t length)
{
    for (size_t done = 0;;) {
        const size_t available = output->capacity - output->used;
        const size_t part = length - done < available ? length - done : available;
        if (text != NULL)
            memmove(output->buffer + output->used, text + done, part);
        else
            memset(output->buffer + output->used, character, part);
        output->used += part;
        done += part;
        if (done == length || output->flush == NULL) {
            output->earlier += length - done;
            return;
        }
        output->flush(output);
    }
}

__attribute__((noinline)) void __faasm_put(struct Output *output, const char *text, size_t length)
{
    const size_t used = output->used;
    if (length > output->capacity - used) {
        put_in_parts(output, text, '\0', length);
        return;
    }
    output->used = used + length;
    copy(output->buffer + used, text, length);
}

__attribute__((noinline)) void __faasm_put_repeated(struct Output *output, char character, size_t count)
{
    if (count > MAX_SMALL_COPY) {
        put_in_parts(output, NULL, character, count);
        return;
    }
    const uint64_t word = (unsigned char)character * 0x0101010101010101ULL;
    const uint64_t text[MAX_SMALL_COPY / sizeof word] = {word, word, word, word};
    __faasm_put(output, (const char *)text, count);
}

size_t __faasm_begin_field(struct Output *output, const struct Specification *specification, struct Prefix prefix,
                           size_t length)
{
    const size_t width = (size_t)specification->width, total = length + prefix.length;
    const size_t padding = width > total ? width - total : 0;
    const unsigned alignment = specification->flags & (LEFT_ALIGN | ZERO_PAD);
    if (alignment == 0)
        pad(output, ' ', padding);
    if (prefix.length > 0)
        __faasm_put(output, prefix.text, prefix.length);
    if (alignment == ZERO_PAD)
        pad(output, '0', padding);
    return alignment & LEFT_ALIGN ? padding : 0;
}
