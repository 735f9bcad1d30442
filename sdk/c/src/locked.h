// `LOCKED(name)` keeps other threads from all blocks that begin with it, until this block is left; the thread itself
// may enter them. `LOCK(name)` defines such a lock. In programs without threads both are nothing.
#ifndef FAASM_SRC_LOCKED_H
#define FAASM_SRC_LOCKED_H

#ifdef __wasm_atomics__
#include <pthread.h>

static inline void leave_locked(pthread_mutex_t *const *mutex) { pthread_mutex_unlock(*mutex); }

#define LOCK(name) static pthread_mutex_t name = PTHREAD_RECURSIVE_MUTEX_INITIALIZER_NP
#define LOCKED(name)                                                                              \
    __attribute__((cleanup(leave_locked), unused)) pthread_mutex_t *const held = &name;           \
    pthread_mutex_lock(&name)
#else
#define LOCK(name) struct name
#define LOCKED(name) (void)0
#endif

#endif
