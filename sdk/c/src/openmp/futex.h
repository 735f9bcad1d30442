// Sleeping on a word of memory, and the lock that is made of it.
#ifndef FAASM_OPENMP_FUTEX_H
#define FAASM_OPENMP_FUTEX_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

// All accesses are sequentially consistent, as WebAssembly has no others. Sleepers rely on it: they say that
// they sleep and then look once more, while wakers make their change and then look for sleepers.
typedef _Atomic uint32_t word_t;

// Returns when woken, or at once if the word is not `value`. How long a thread waits for another is the
// program's affair: the call's deadline ends it.
static inline void futex_wait(word_t *word, uint32_t value)
{
    __builtin_wasm_memory_atomic_wait32((int *)word, (int)value, -1);
}

static inline void futex_wake(word_t *word) { __builtin_wasm_memory_atomic_notify((int *)word, 1); }

static inline bool swap_if(word_t *word, uint32_t old, uint32_t new)
{
    return atomic_compare_exchange_strong(word, &old, new);
}

enum { MUTEX_FREE, MUTEX_HELD, MUTEX_WANTED };

// Looks at a held mutex before sleeping: about as long as a short critical section takes.
enum { MUTEX_SPINS = 400 };

static inline bool mutex_try(word_t *mutex) { return swap_if(mutex, MUTEX_FREE, MUTEX_HELD); }

static inline void mutex_lock(word_t *mutex)
{
    if (mutex_try(mutex))
        return;
    for (int spin = 0; spin < MUTEX_SPINS; spin++)
        if (*mutex == MUTEX_FREE && mutex_try(mutex))
            return;
    while (atomic_exchange(mutex, MUTEX_WANTED) != MUTEX_FREE)
        futex_wait(mutex, MUTEX_WANTED);
}

static inline void mutex_unlock(word_t *mutex)
{
    if (atomic_exchange(mutex, MUTEX_FREE) == MUTEX_WANTED)
        futex_wake(mutex);
}

#endif
