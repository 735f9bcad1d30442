// What the libc's streams, locks and locales need to know of threads, which the SDK makes (sdk/c/src/pthread).
#include <wasi/libc-environ.h>

#include "pthread_impl.h"
#include "stdio_impl.h"

// Each thread begins with a copy of this, so the first one needs no call.
_Thread_local struct pthread __wasilibc_pthread_self = {.tid = 1, .locale = &libc.global_locale};

void __wasi_init_tp(void) {}

static void use_lock(FILE *stream)
{
    if (stream != NULL && stream->lock < 0)
        stream->lock = 0;
}

// Before the second thread starts: until then nothing is locked, and the environment is read at its first use.
void __faasm_libc_share(void)
{
    __wasilibc_ensure_environ();
    for (FILE *stream = *__ofl_lock(); stream != NULL; stream = stream->next)
        use_lock(stream);
    __ofl_unlock();
    use_lock(stdin);
    use_lock(stdout);
    use_lock(stderr);
    libc.threaded = libc.need_locks = 1;
}

void __faasm_libc_begin_thread(int id) { __pthread_self()->tid = id; }

void __wait(volatile int *word, volatile int *waiters, int value, int is_private)
{
    if (waiters != NULL)
        a_inc(waiters);
    while (__atomic_load_n(word, __ATOMIC_SEQ_CST) == value)
        __builtin_wasm_memory_atomic_wait32((int *)word, value, -1);
    if (waiters != NULL)
        a_dec(waiters);
}
