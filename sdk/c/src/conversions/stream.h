// The parts of the libc's stdio that formatted input and output need.
#ifndef FAASM_CONVERSIONS_STREAM_H
#define FAASM_CONVERSIONS_STREAM_H

#include <stdbool.h>
#include <stddef.h>
#include <stdio.h>
#include <sys/types.h>

// The start of the libc's FILE. The fields up to `read_end` are the same in every version of musl and wasi-libc; the
// others are those of the libc that sdk/toolchains/c/libc.sh builds.
struct Stream {
    unsigned flags;
    unsigned char *read_position, *read_end;
#ifdef FAASM_OWN_THREADS
    int (*close)(struct Stream *);
    unsigned char *write_end, *write_position, *write_start;
    size_t (*read)(struct Stream *, unsigned char *, size_t);
    size_t (*write)(struct Stream *, const unsigned char *, size_t);
    off_t (*seek)(struct Stream *, off_t, int);
    char *buffer;
    size_t buffer_size;
    struct Stream *previous, *next;
    int fd;
    long flockfile_count;
    int mode;
    // The id of the thread that holds the stream, 0 if none does, or -1 if it needs no locking.
    _Atomic int lock;
#endif
};

#ifndef __cplusplus
// Refills the empty read buffer and returns the next byte, or EOF. Does not lock the stream.
int __uflow(struct Stream *stream);
// Like fwrite, without locking the stream.
size_t __fwritex(const char *bytes, size_t count, struct Stream *stream);

#ifdef FAASM_OWN_THREADS
_Static_assert(offsetof(struct Stream, lock) == (sizeof(long) == 8 ? 132 : 68), "the layout matches the libc's");

int __lockfile(struct Stream *stream);
void __unlockfile(struct Stream *stream);

// Returns whether the caller must unlock the stream. Unlike that of flockfile, this lock is released if the thread is
// cancelled.
static inline bool lock_stream(struct Stream *stream) { return stream->lock >= 0 && __lockfile(stream); }

static inline void unlock_stream(struct Stream *stream) { __unlockfile(stream); }
#else
static inline bool lock_stream(struct Stream *stream)
{
    flockfile((FILE *)stream);
    return true;
}

static inline void unlock_stream(struct Stream *stream) { funlockfile((FILE *)stream); }
#endif
#endif

#endif
