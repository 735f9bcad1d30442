// Programs without threads use the same locks, keys and attributes as those with threads, compiled without atomic
// instructions. Each of these files is included after this header; wait.c provides the waits.
#ifndef FAASM_SRC_ONE_THREAD_SHARED_H
#define FAASM_SRC_ONE_THREAD_SHARED_H

// There is no other thread to wake.
#define __builtin_wasm_memory_atomic_notify(word, count) ((void)(word), (void)(count))

#endif
