// Copies strings. The libc's strcat, strncpy and strdup use these functions or strlen.
#include <string.h>

#include "scan.h"

// Up to this size, a loop is faster than the node's routine for large copies.
#define MAX_LOOP_SIZE 256

INLINE void copy(char *to, const char *from, size_t size)
{
    if (size < 32 || size > MAX_LOOP_SIZE) {
        __builtin_memcpy(to, from, size);
        return;
    }
    // The last step overlaps the one before it.
    const size_t last = size - 32;
#pragma clang loop unroll(disable)
    for (size_t at = 0; at < last; at += 32) {
        wasm_v128_store(to + at, wasm_v128_load(from + at));
        wasm_v128_store(to + at + 16, wasm_v128_load(from + at + 16));
    }
    wasm_v128_store(to + last, wasm_v128_load(from + last));
    wasm_v128_store(to + last + 16, wasm_v128_load(from + last + 16));
}

// Returns the length.
INLINE size_t copy_string(char *to, const char *from)
{
    const size_t length = scan(from, UNLIMITED, match_byte, byte_pattern(0));
    copy(to, from, length + 1);
    return length;
}

REPLACEMENT char *strcpy(char *restrict to, const char *restrict from)
{
    copy_string(to, from);
    return to;
}

// The libc calls the functions by the names with underscores.
REPLACEMENT char *__stpcpy(char *restrict to, const char *restrict from) { return to + copy_string(to, from); }

char *stpcpy(char *restrict to, const char *restrict from) ALIAS_OF(__stpcpy);

REPLACEMENT char *__stpncpy(char *restrict to, const char *restrict from, size_t size)
{
    const size_t length = strnlen(from, size);
    copy(to, from, length);
    __builtin_memset(to + length, 0, size - length);
    return to + length;
}

char *stpncpy(char *restrict to, const char *restrict from, size_t size) ALIAS_OF(__stpncpy);

REPLACEMENT char *strncat(char *restrict to, const char *restrict from, size_t limit)
{
    char *const end = to + strlen(to);
    const size_t length = strnlen(from, limit);
    copy(end, from, length);
    end[length] = '\0';
    return to;
}
