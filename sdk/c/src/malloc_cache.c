// A cache of small blocks in front of the libc's allocator, for programs without threads. The linker redirects
// calls here with --wrap.
//
// The allocator, dlmalloc, merges each freed block with its neighbours and later splits them again. Like glibc's
// fast bins, the cache postpones that until the allocator is asked for more memory. To the allocator, a cached block
// is still in use.
#include <stdint.h>
#include <stdlib.h>

#include "libc/replace.h"

// In dlmalloc, the word before a block holds its size, which includes that word, and three flags.
#define HEADER_SIZE sizeof(size_t)
#define IN_USE 2u
#define GRANULARITY 16
#define MIN_BLOCK_SIZE (4 * HEADER_SIZE)
#define MAX_CACHED_SIZE 1024
// If the cache holds more than this, it is emptied before the allocator is asked for memory.
#define MAX_IDLE_BYTES (512 << 10)
// The node and shared libraries call the allocator directly, so freeing alone must not fill the cache without limit.
#define MAX_CACHED_BYTES (4 << 20)
// Marks a cached block. The value is arbitrary.
#define CACHED 0xcac4edb1

typedef struct Block {
    struct Block *next;
    uint32_t mark;
} Block;

void *__real_malloc(size_t size);
void __real_free(void *memory);
void *__real_realloc(void *memory, size_t size);
void *__real_aligned_alloc(size_t alignment, size_t size);
int __real_posix_memalign(void **memory, size_t alignment, size_t size);
// Another name of dlmalloc's free.
__attribute__((weak)) void __libc_free(void *memory);

static Block *lists[MAX_CACHED_SIZE / GRANULARITY + 1];
static size_t cached_bytes;

// A program or a shared library may replace the allocator, and then nothing is cached.
INLINE int uses_dlmalloc(void)
{
    uintptr_t actual = (uintptr_t)__real_free;
    // The compiler would assume that functions with different names have different addresses.
    __asm__("" : "+r"(actual));
    return actual == (uintptr_t)__libc_free;
}

NOINLINE void empty_cache(void)
{
    for (size_t index = 0; index < sizeof lists / sizeof *lists; index++) {
        for (Block *block; (block = lists[index]) != NULL;) {
            lists[index] = block->next;
            block->mark = 0;
            __real_free(block);
        }
    }
    cached_bytes = 0;
}

INLINE void limit_cache(void)
{
    if (UNLIKELY(cached_bytes > MAX_IDLE_BYTES))
        empty_cache();
}

// After a failed allocation: whether another attempt may succeed.
INLINE int reclaim(void)
{
    if (cached_bytes == 0)
        return 0;
    empty_cache();
    return 1;
}

// A program's own data may look like the mark.
NOINLINE void abort_if_cached(const Block *block, size_t index)
{
    for (const Block *cached = lists[index]; cached != NULL; cached = cached->next) {
        if (cached == block)
            abort();
    }
}

NOINLINE void *allocate(size_t size)
{
    limit_cache();
    void *const memory = __real_malloc(size);
    return UNLIKELY(memory == NULL) && reclaim() ? __real_malloc(size) : memory;
}

INLINE void *allocate_cached(size_t size)
{
    size_t index = (size + HEADER_SIZE + GRANULARITY - 1) / GRANULARITY;
    if (MIN_BLOCK_SIZE > GRANULARITY && index < MIN_BLOCK_SIZE / GRANULARITY)
        index = MIN_BLOCK_SIZE / GRANULARITY;
    if (size > MAX_CACHED_SIZE - HEADER_SIZE || lists[index] == NULL)
        return allocate(size);
    Block *const block = lists[index];
    lists[index] = block->next;
    block->mark = 0;
    cached_bytes -= index * GRANULARITY;
    return block;
}

REPLACEMENT void *__wrap_malloc(size_t size) { return allocate_cached(size); }

REPLACEMENT void __wrap_free(void *memory)
{
    const size_t header = memory != NULL && uses_dlmalloc() ? ((size_t *)memory)[-1] : 0;
    const size_t index = header / GRANULARITY;
    Block *const block = memory;
    const int is_small = index - 1 < MAX_CACHED_SIZE / GRANULARITY && (header & IN_USE) != 0;
    if (is_small && UNLIKELY(block->mark == CACHED))
        abort_if_cached(block, index);
    if (!is_small || cached_bytes >= MAX_CACHED_BYTES) {
        __real_free(memory);
        return;
    }
    *block = (Block){lists[index], CACHED};
    lists[index] = block;
    cached_bytes += index * GRANULARITY;
}

REPLACEMENT void *__wrap_realloc(void *memory, size_t size)
{
    // Some programs, such as Lua, allocate everything in this way.
    if (memory == NULL && uses_dlmalloc())
        return allocate_cached(size);
    limit_cache();
    void *const resized = __real_realloc(memory, size);
    return UNLIKELY(resized == NULL) && size != 0 && reclaim() ? __real_realloc(memory, size) : resized;
}

REPLACEMENT void *__wrap_aligned_alloc(size_t alignment, size_t size)
{
    limit_cache();
    void *const memory = __real_aligned_alloc(alignment, size);
    return UNLIKELY(memory == NULL) && reclaim() ? __real_aligned_alloc(alignment, size) : memory;
}

REPLACEMENT int __wrap_posix_memalign(void **memory, size_t alignment, size_t size)
{
    limit_cache();
    const int error = __real_posix_memalign(memory, alignment, size);
    return UNLIKELY(error != 0) && reclaim() ? __real_posix_memalign(memory, alignment, size) : error;
}
