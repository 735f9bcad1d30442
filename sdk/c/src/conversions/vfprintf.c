// The libc's printf, fprintf and dprintf call this function, as does wprintf for numbers.
#include "output.h"
#include "stream.h"

// Output up to this size reaches an unbuffered stream in one write.
#define BUFFER_SIZE 1024

struct StreamOutput {
    struct Output output;
    struct Stream *stream;
    bool has_failed;
};

static void flush(struct Output *output)
{
    struct StreamOutput *const self = (struct StreamOutput *)output;
    if (__fwritex(output->buffer, output->used, self->stream) < output->used) {
        self->has_failed = true;
        output->flush = NULL;
    }
    output->earlier += output->used;
    output->used = 0;
}

int vfprintf(FILE *__restrict file, const char *__restrict format, va_list arguments)
{
    char buffer[BUFFER_SIZE];
    struct StreamOutput self = {
        .output = {.buffer = buffer, .capacity = sizeof buffer, .flush = flush},
        .stream = (struct Stream *)file,
    };
    const bool is_locked = lock_stream(self.stream);
    const int length = __faasm_format(&self.output, format, arguments);
    if (!self.has_failed && self.output.used > 0)
        flush(&self.output);
    if (is_locked)
        unlock_stream(self.stream);
    return self.has_failed ? -1 : length;
}
