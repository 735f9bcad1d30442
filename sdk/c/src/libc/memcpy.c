// For calls that the compiler does not turn into instructions: through a pointer, or with -fno-builtin. The libc
// handles small sizes byte by byte, which is slower than the instructions are on a node.
#include <string.h>

#include "replace.h"

REPLACEMENT void *memcpy(void *restrict to, const void *restrict from, size_t size)
{
    return __builtin_memcpy(to, from, size);
}

REPLACEMENT void *memmove(void *to, const void *from, size_t size) { return __builtin_memmove(to, from, size); }

REPLACEMENT void *memset(void *to, int byte, size_t size) { return __builtin_memset(to, byte, size); }
