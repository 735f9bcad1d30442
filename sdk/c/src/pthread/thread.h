// What the files of this folder share: a thread, and how it waits.
#ifndef FAASM_SRC_PTHREAD_THREAD_H
#define FAASM_SRC_PTHREAD_THREAD_H

#include <errno.h>
#include <limits.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdint.h>
#include <time.h>

#include "../posix/signals.h"

#define WEAK __attribute__((weak))
#define INLINE static inline __attribute__((always_inline))
// The longest name of a thread, with its NUL, as on Linux.
#define NAME_BYTES 16

// Bits of a thread's state. ENDING: it is too late to detach it. ENDED: it touches its memory no more.
enum { DETACHED = 1, ENDING = 2, ENDED = 4, AWAITED = 8, JOINED = 16 };

struct __pthread {
    // entry.S knows where these two are.
    char *stack_top;
    char *locals;

    char *stack_bottom;
    // What was allocated for it: its stack unless the program gave one, its thread-local data, and this.
    char *memory;
    size_t size;
    pthread_t next_spare;

    void *(*run)(void *);
    void *argument, *result;
    // Never 0; that of the first thread is 1.
    int id;
    atomic_int state;
    struct __ptcb *cleanups;
    char name[NAME_BYTES];

    atomic_int is_cancelled;
    int cancel_state, cancel_type;
    // The signal mask that it inherits.
    sigset_t first_mask;
    struct ThreadSignals signals;
    // The thread that it is joining, if any.
    _Atomic pthread_t joins;
};

extern _Thread_local pthread_t __faasm_self;
// Threads that have not ended.
extern atomic_int __faasm_threads;

// A time on a clock; without a time, never.
struct Deadline {
    clockid_t clock;
    const struct timespec *time;
};
#define NEVER ((struct Deadline){.time = NULL})

// Waits while a word has this value, and may return earlier. 0, ETIMEDOUT, or EINVAL for what is no time.
// It runs signal handlers, and does not return if the thread is cancelled asynchronously.
int __faasm_wait(atomic_int *word, int value, struct Deadline until);
// The same at a cancellation point: ECANCELED if the thread is to end, EINTR if a handler interrupts the call.
int __faasm_wait_cancellable(atomic_int *word, int value, struct Deadline until);
// Looks for a few microseconds whether a word loses this value, if another thread can be running; whether it has.
int __faasm_spin(atomic_int *word, int value);

// The word may have been freed by now: who waits at its place then only looks once more.
INLINE void wake(atomic_int *word, int count) { __builtin_wasm_memory_atomic_notify((int *)word, (unsigned)count); }

// Ends a thread's current or next wait, after it was cancelled or sent a signal.
INLINE void __faasm_interrupt(struct ThreadSignals *thread)
{
    if (!atomic_exchange(&thread->flag, 1))
        wake(&thread->flag, 1);
}

// A lock is a word with one of these.
enum { FREE, HELD, WANTED };

int __faasm_lock_slowly(atomic_int *word, struct Deadline until);

// The SDK's own locks and handshakes use these, which run no handlers and act on no cancellation.
#ifdef FAASM_OWN_THREADS
int __faasm_wait_uninterruptibly(atomic_int *word, int value, struct Deadline until);
void __faasm_lock_uninterruptibly(atomic_int *word);
#else
// With one thread, neither ever has to wait.
#define __faasm_wait_uninterruptibly __faasm_wait
#define __faasm_lock_uninterruptibly(word) __builtin_trap()
#endif

INLINE int try_lock(atomic_int *word) { return atomic_compare_exchange_strong(word, &(int){FREE}, HELD); }

INLINE void lock(atomic_int *word)
{
    if (!try_lock(word))
        __faasm_lock_uninterruptibly(word);
}

INLINE void unlock(atomic_int *word)
{
    if (atomic_exchange(word, FREE) == WANTED)
        wake(word, 1);
}

// What a pthread_attr_t is.
struct Attributes {
    // 0: none was asked for.
    size_t stack_size;
    size_t guard_size;
    char *stack;
    int is_detached, inherits, policy, priority;
};
_Static_assert(sizeof(struct Attributes) <= sizeof(pthread_attr_t), "attributes fit");

// The stack of a thread for which none is asked for, if it is made now.
size_t __faasm_default_stack(void);
// A thread with its stack and room for its thread-local data, or NULL.
pthread_t __faasm_allocate(const struct Attributes *asked);
// Gives that back; the thread itself may, as its last step.
void __faasm_release(pthread_t thread);
// All that a thread does once it has its result.
void __faasm_end(pthread_t self);
// Makes a thread a receiver of signals, unless it is one already or has exited.
void __faasm_enable_signals(pthread_t thread);
// From now on, signals go to other threads than the calling one.
void __faasm_disable_signals(void);
// Unlocks the streams that the calling thread was using when it was cancelled.
void __faasm_release_streams(void);

#endif
