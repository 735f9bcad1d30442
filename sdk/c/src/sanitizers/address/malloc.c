// Replaces the allocator of the libc and of the SDK. The host and shared libraries call these functions too.
//
// They are weak, so that a program with its own allocator still links. The driver warns about that.
#include <errno.h>

#include "heap.h"

#define REPLACES WEAK __attribute__((no_builtin))

REPLACES void *malloc(size_t size) { return faasm_asan_allocate(size, MIN_ALIGNMENT, false); }

REPLACES void free(void *memory) { faasm_asan_free(memory, FAMILY_MALLOC); }

// Returns false and sets errno if the size of an array overflows.
ALWAYS_INLINE bool multiply(size_t count, size_t size, size_t *bytes)
{
    if (!__builtin_mul_overflow(count, size, bytes))
        return true;
    if (!faasm_asan_options.allocator_may_return_null)
        faasm_asan_report_excessive_size((uint64_t)count * size);
    errno = ENOMEM;
    return false;
}

REPLACES void *calloc(size_t count, size_t size)
{
    size_t bytes;
    return multiply(count, size, &bytes) ? faasm_asan_allocate(bytes, MIN_ALIGNMENT, true) : NULL;
}

// The memory always moves, which exposes the uses of the old pointer.
REPLACES void *realloc(void *memory, size_t size)
{
    const struct Chunk *const chunk = memory != NULL ? faasm_asan_check_free(memory, FAMILY_MALLOC) : NULL;
    void *const moved = faasm_asan_allocate(size, MIN_ALIGNMENT, false);
    if (moved != NULL && chunk != NULL) {
        __builtin_memcpy(moved, memory, size < chunk->size ? size : chunk->size);
        faasm_asan_free(memory, chunk->family);
    }
    return moved;
}

REPLACES void *reallocarray(void *memory, size_t count, size_t size)
{
    size_t bytes;
    return multiply(count, size, &bytes) ? realloc(memory, bytes) : NULL;
}

REPLACES void *aligned_alloc(size_t alignment, size_t size)
{
    if ((alignment & (alignment - 1)) != 0) {
        errno = EINVAL;
        return NULL;
    }
    return faasm_asan_allocate(size, alignment, false);
}

REPLACES int posix_memalign(void **memory, size_t alignment, size_t size)
{
    if (alignment < sizeof(void *) || (alignment & (alignment - 1)) != 0)
        return EINVAL;
    void *const allocated = faasm_asan_allocate(size, alignment, false);
    if (allocated == NULL)
        return ENOMEM;
    *memory = allocated;
    return 0;
}

REPLACES size_t malloc_usable_size(void *memory)
{
    const struct Chunk *const chunk = faasm_asan_chunk_at((uintptr_t)memory);
    return chunk != NULL ? chunk->size : 0;
}

// The libc calls these where a program's own malloc is not to be used.
void *__libc_malloc(size_t size) __attribute__((alias("malloc")));
void *__libc_calloc(size_t count, size_t size) __attribute__((alias("calloc")));
void __libc_free(void *memory) __attribute__((alias("free")));
