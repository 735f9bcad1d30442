// What the runtimes of AddressSanitizer and UndefinedBehaviorSanitizer share: options, stacks and reports.
//
// Both implement the interface that clang's instrumentation calls, and follow the wording of compiler-rt's reports.
// A stack in a report starts below the outermost function with the runtime's prefixes, which stacks.c lists.
#ifndef FAASM_SRC_SANITIZERS_COMMON_H
#define FAASM_SRC_SANITIZERS_COMMON_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#ifdef __wasm_atomics__
#include "../pthread/thread.h"

typedef atomic_int Lock;

// The main thread is number 0, and the others follow in the order of their creation.
static inline unsigned thread_number(void) { return (unsigned)__faasm_self->id - 1; }
#else
#define WEAK __attribute__((weak))

typedef int Lock;

static inline void lock(Lock *word) { (void)word; }
static inline void unlock(Lock *word) { (void)word; }
static inline unsigned thread_number(void) { return 0; }
#endif

#define ALWAYS_INLINE static inline __attribute__((always_inline))
#define NEVER_INLINE __attribute__((noinline))
#define COUNT(array) (sizeof(array) / sizeof *(array))

// A setting of ASAN_OPTIONS or UBSAN_OPTIONS. A list ends with one that has no name.
struct Option {
    const char *name;
    int *value;
};

// Parses `defaults`, which may be NULL, and then an environment variable. It allocates nothing.
void faasm_sanitizer_read_options(const char *variable, const char *defaults, const struct Option *options);

#define MAX_FRAMES 64

struct Stack {
    uint32_t depth;
    uint64_t frames[MAX_FRAMES];
};

// Captures the calling thread's stack, with at least `depth` frames beyond the runtime's if they fit.
void faasm_sanitizer_capture(struct Stack *stack, uint32_t depth);
// Prints the frames outside the runtime.
void faasm_sanitizer_print_stack(const uint64_t *frames, uint32_t depth);
// Prints the innermost frame with a source line, as `FILE:LINE in FUNCTION`, or else the innermost function.
void faasm_sanitizer_print_origin(const struct Stack *stack);

// Text is printed between these two. They exclude other threads, and write the report in one piece, so that it is not
// interleaved with the output of other ranks.
void faasm_sanitizer_begin_report(void);
void faasm_sanitizer_end_report(void);
__attribute__((format(printf, 1, 2))) void faasm_sanitizer_print(const char *format, ...);

// Ends the report and the program. As with compiler-rt, no exit handler runs and no stream is flushed.
_Noreturn void faasm_sanitizer_die(int exit_code, bool aborts);

#endif
