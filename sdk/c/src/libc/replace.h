// For functions that replace slower ones of the libc or of the compiler's runtime library.
#ifndef FAASM_SRC_LIBC_REPLACE_H
#define FAASM_SRC_LIBC_REPLACE_H

// A replacement is weak, because a program may define one of the functions in a file and use the others. The
// compiler must not turn its loops into calls of the function itself.
#define REPLACEMENT __attribute__((weak, no_builtin))
#define ALIAS_OF(name) __attribute__((weak, alias(#name)))

// For helpers that are specialized by their constant arguments.
#define INLINE static inline __attribute__((always_inline, unused))
#define NOINLINE static __attribute__((noinline, unused))
#define LIKELY(condition) __builtin_expect(!!(condition), 1)
#define UNLIKELY(condition) __builtin_expect(!!(condition), 0)

#endif
