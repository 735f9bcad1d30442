// Keeps a thread that is blocked in stdio, or is cancelled there, from blocking the others through the stream's lock.
#include <stddef.h>
#include <stdio.h>

#include "../conversions/stream.h"
#include "thread.h"

// A bit of the lock.
#define HAS_WAITERS 0x40000000

struct Stream **__ofl_lock(void);
void __ofl_unlock(void);
// Each exists only if the program uses that stream.
WEAK extern struct Stream *const __stdin_used, *const __stdout_used, *const __stderr_used;

static void visit_standard_streams(void (*visit)(struct Stream *))
{
    struct Stream *const *const all[] = {&__stdin_used, &__stdout_used, &__stderr_used};
    for (size_t at = 0; at < sizeof all / sizeof *all; at++)
        if (all[at] != NULL && *all[at] != NULL)
            visit(*all[at]);
}

static void release(struct Stream *stream)
{
    if ((stream->lock & ~HAS_WAITERS) == __faasm_self->id && stream->flockfile_count <= 0)
        __unlockfile(stream);
}

void __faasm_release_streams(void)
{
    visit_standard_streams(release);
    for (struct Stream *stream = *__ofl_lock(); stream != NULL; stream = stream->next)
        release(stream);
    __ofl_unlock();
}

// The stream stays locked, so that no thread writes to it afterwards.
static void flush_at_exit(struct Stream *stream)
{
    int holder = 0;
    if (!atomic_compare_exchange_strong(&stream->lock, &holder, __faasm_self->id) && holder > 0) {
        // Its holder may be waiting for input that never comes.
        if (stream->write_position == stream->write_start)
            return;
        __lockfile(stream);
    }
    if (stream->write_position != stream->write_start)
        stream->write(stream, NULL, 0);
    if (stream->read_position != stream->read_end)
        stream->seek(stream, stream->read_position - stream->read_end, SEEK_CUR);
}

// Replaces the libc's, which waits for the lock of every stream.
void __stdio_exit(void)
{
    __faasm_self->cancel_state = PTHREAD_CANCEL_DISABLE;
    for (struct Stream *stream = *__ofl_lock(); stream != NULL; stream = stream->next)
        flush_at_exit(stream);
    visit_standard_streams(flush_at_exit);
}

// The libc's buffering refers to this name, to have the function above linked.
__attribute__((alias("__stdio_exit"))) void __stdio_exit_needed(void);
