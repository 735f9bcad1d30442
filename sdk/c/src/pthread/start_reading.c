// Switches a stream to reading. The libc for threads has this one function in its version without threads, which
// assumes another layout of FILE and overwrites the count of flockfile.
#include "../conversions/stream.h"

// Bits of a stream's flags.
enum { NOT_READABLE = 4, AT_END = 16, HAS_ERROR = 32 };

void __stdio_exit_needed(void);

int __toread(struct Stream *stream)
{
    // A stream without an orientation becomes byte-oriented.
    if (stream->mode == 0)
        stream->mode = -1;
    if (stream->write_position != stream->write_start)
        stream->write(stream, NULL, 0);
    stream->write_position = stream->write_start = stream->write_end = NULL;
    if (stream->flags & NOT_READABLE) {
        stream->flags |= HAS_ERROR;
        return EOF;
    }
    stream->read_position = stream->read_end = (unsigned char *)stream->buffer + stream->buffer_size;
    return stream->flags & AT_END ? EOF : 0;
}

// Has the function linked that resets the positions of input streams at exit.
void __toread_needs_stdio_exit(void) { __stdio_exit_needed(); }
