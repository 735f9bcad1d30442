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

#define WEAK __attribute__((weak))
#define INLINE static inline __attribute__((always_inline))
// The longest name of a thread, with its NUL, as on Linux.
#define NAME_BYTES 16
// So many of the lowest bytes of a stack are zeros until it overflows.
#define STACK_MARK 256

// Bits of a thread's state. ENDING: it is too late to detach it. ENDED: it touches its memory no more.
enum { DETACHED = 1, ENDING = 2, ENDED = 4, AWAITED = 8, JOINED = 16 };

struct __pthread {
    // entry.s knows where these two are.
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
    // The mask that it begins with, and the signals that others have sent to it.
    sigset_t first_mask;
    _Atomic sigset_t signals;
    // The word at which it waits while a cancel or a signal would end that.
    atomic_int *_Atomic waits_at;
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

// The time of CLOCK_MONOTONIC so long from now.
struct timespec __faasm_time_after(const struct timespec *time);
// Waits while a word has this value, and may return earlier. 0, ETIMEDOUT, or EINVAL for what is no time.
int __faasm_wait(atomic_int *word, int value, struct Deadline until);
// The same at a cancellation point: ECANCELED if the thread is to end, EINTR if it has handled a signal.
int __faasm_wait_cancellable(atomic_int *word, int value, struct Deadline until);
// Ends such a wait of a thread, after it was cancelled or sent a signal.
void __faasm_interrupt(pthread_t thread);
// Looks for a few microseconds whether a word loses this value, if another thread can be running; whether it has.
int __faasm_spin(atomic_int *word, int value);
// Ends the program if this thread has overflowed its stack.
void __faasm_check_stack(void);

// The word may have been freed by now: who waits at its place then only looks once more.
INLINE void wake(atomic_int *word, int count) { __builtin_wasm_memory_atomic_notify((int *)word, (unsigned)count); }

// A lock is a word with one of these.
enum { FREE, HELD, WANTED };

int __faasm_lock_slowly(atomic_int *word, struct Deadline until);

INLINE int try_lock(atomic_int *word) { return atomic_compare_exchange_strong(word, &(int){FREE}, HELD); }

INLINE void lock(atomic_int *word)
{
    if (!try_lock(word))
        __faasm_lock_slowly(word, NEVER);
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

#endif
