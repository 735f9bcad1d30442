// The libc's scanf and fscanf call this function, as does wscanf for numbers. It reads the stream's buffer in place.
#include "input.h"
#include "stream.h"

struct StreamInput {
    struct Input input;
    struct Stream *stream;
};

static bool refill(struct Input *input)
{
    struct Stream *const stream = ((struct StreamInput *)input)->stream;
    stream->read_position = stream->read_end;
    const int byte = __uflow(stream);
    // As for ungetc, there is space before the read position even if the stream is unbuffered.
    if (byte != EOF)
        *--stream->read_position = (unsigned char)byte;
    input->position = stream->read_position;
    input->end = stream->read_end;
    return byte != EOF;
}

int vfscanf(FILE *__restrict file, const char *__restrict format, va_list arguments)
{
    struct Stream *const stream = (struct Stream *)file;
    const bool is_locked = lock_stream(stream);
    const unsigned char *const start = stream->read_position;
    struct StreamInput self = {{.start = start, .position = start, .end = stream->read_end, .refill = refill}, stream};
    const int assigned = __faasm_scan(&self.input, format, arguments);
    stream->read_position = (unsigned char *)self.input.position;
    if (is_locked)
        unlock_stream(stream);
    return assigned;
}

// The libc's object has this name too.
__attribute__((weak, alias("vfscanf"))) int __isoc99_vfscanf(FILE *, const char *, va_list);
