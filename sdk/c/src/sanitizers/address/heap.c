// Allocates and frees chunks.
#include "heap.h"

#include <errno.h>
#include <faasm/host_types.h>

#include "../../pthread/heap.h"

#define SIGNATURE 0xc4a5a11c
// So many bytes of new memory are filled with a pattern, which exposes most uses of uninitialized pointers.
#define FILLED_BYTES 4096
#define FILL_PATTERN 0xbe
// So much of the unused memory after the newest block is poisoned, for overflows that skip the redzone.
#define POISONED_AHEAD 4096

extern char __heap_base;

// Protects the underlying heap and the quarantine.
static Lock heap_lock;
static struct Chunk *oldest;
static struct Chunk *newest;
static uint64_t quarantined_bytes;

struct Chunk *faasm_asan_chunk_at(uintptr_t start)
{
    struct Chunk *const chunk = (struct Chunk *)start - 1;
    const bool follows_redzone = start % MIN_ALIGNMENT == 0 && start > (uintptr_t)&__heap_base &&
                                 start <= faasm_asan_last_address && *shadow_of(start - 1) == HEAP_REDZONE;
    return follows_redzone && chunk->signature == (SIGNATURE ^ start) ? chunk : NULL;
}

// The shadow stays as it is, so a later use is still detected until the memory is allocated again.
static void recycle_oldest(void)
{
    struct Chunk *const chunk = oldest;
    oldest = chunk->next;
    chunk->signature = 0;
    quarantined_bytes -= size_of(chunk->block);
    __faasm_heap_give(chunk->block);
}

static char *take_shadowed(size_t size, char **zeros)
{
    char *const block = __faasm_heap_take(size, zeros);
    if (block != NULL && (uintptr_t)block + size > faasm_asan_last_address - POISONED_AHEAD) {
        __faasm_heap_give(block);
        return NULL;
    }
    return block;
}

// Returns a block, whose bytes from `*zeros` on have never been written, or NULL.
static char *take_block(size_t size, char **zeros)
{
    lock(&heap_lock);
    char *block = take_shadowed(size, zeros);
    if (block == NULL && oldest != NULL) {
        while (oldest != NULL)
            recycle_oldest();
        block = take_shadowed(size, zeros);
    }
    if (block != NULL && block + size > *zeros) {
        // Only the free rest of the heap can follow a block that extends into unwritten memory.
        const size_t rest = size_of(block + size);
        faasm_asan_poison((uintptr_t)block + size, rest < POISONED_AHEAD ? rest : POISONED_AHEAD, HEAP_REDZONE);
    }
    unlock(&heap_lock);
    return block;
}

void *faasm_asan_allocate_metadata(size_t size)
{
    const size_t block_size = align_up(size + HEAD, GRAIN);
    char *zeros;
    char *const block = take_block(block_size, &zeros);
    // The interceptors also see the runtime's own accesses, so nothing here may be passed to the libc.
    if (block != NULL)
        faasm_asan_poison((uintptr_t)block, block_size, HEAP_REDZONE);
    return block;
}

// Larger chunks tend to have larger elements, and can afford larger redzones.
static size_t redzone_for(size_t size)
{
    size_t redzone = sizeof(struct Chunk);
    while (redzone < MAX_REDZONE && (redzone < size / 16 || redzone < (size_t)faasm_asan_options.redzone))
        redzone *= 2;
    return redzone;
}

NEVER_INLINE void *faasm_asan_allocate(size_t size, size_t alignment, bool is_zeroed)
{
    __asan_init();
    const size_t redzone = redzone_for(size);
    const size_t padding = alignment > MIN_ALIGNMENT ? alignment : 0;
    // The left redzone of the next block extends the right one, which also covers that block's size.
    const uint64_t needed = (uint64_t)redzone + __faasm_length(padding) + __faasm_length(size) + redzone / 2;
    if (needed > MOST_BYTES - GRAIN && !faasm_asan_options.allocator_may_return_null)
        faasm_asan_report_excessive_size(size);
    const size_t block_size = align_up((size_t)needed, GRAIN);
    char *zeros;
    char *const block = needed <= MOST_BYTES - GRAIN ? take_block(block_size, &zeros) : NULL;
    if (block == NULL) {
        errno = ENOMEM;
        return NULL;
    }
    const uintptr_t start = align_up((uintptr_t)block + redzone, padding != 0 ? padding : MIN_ALIGNMENT);
    const uintptr_t end = align_up(start + size, GRANULE);
    ((struct Chunk *)start)[-1] = (struct Chunk){.block = block,
                                                 .allocation_stack = faasm_asan_save_stack(size),
                                                 .allocation_thread = (uint16_t)thread_number(),
                                                 .size = size,
                                                 .signature = SIGNATURE ^ start};
    faasm_asan_poison((uintptr_t)block, start - (uintptr_t)block, HEAP_REDZONE);
    faasm_asan_unpoison(start, size);
    faasm_asan_poison(end, (uintptr_t)block + block_size - end, HEAP_REDZONE);
    if (!is_zeroed)
        __builtin_memset((void *)start, FILL_PATTERN, size < FILLED_BYTES ? size : FILLED_BYTES);
    else if (start < (uintptr_t)zeros)
        __builtin_memset((void *)start, 0, (uintptr_t)zeros - start < size ? (uintptr_t)zeros - start : size);
    return (void *)start;
}

NEVER_INLINE struct Chunk *faasm_asan_check_free(void *memory, enum Family family)
{
    struct Chunk *const chunk = faasm_asan_chunk_at((uintptr_t)memory);
    if (chunk == NULL || chunk->is_freed) {
        faasm_asan_report_invalid_free((uintptr_t)memory, chunk != NULL);
        return NULL;
    }
    if (chunk->family != family && faasm_asan_options.alloc_dealloc_mismatch)
        faasm_asan_report_mismatch(chunk, family);
    return chunk;
}

NEVER_INLINE void faasm_asan_free(void *memory, enum Family family)
{
    struct Chunk *const chunk = memory != NULL ? faasm_asan_check_free(memory, family) : NULL;
    if (chunk == NULL)
        return;
    // Another thread may be freeing the same chunk.
    if (__atomic_exchange_n(&chunk->is_freed, true, __ATOMIC_ACQUIRE)) {
        faasm_asan_report_invalid_free((uintptr_t)memory, true);
        return;
    }
    chunk->free_stack = faasm_asan_save_stack(chunk->size);
    chunk->free_thread = (uint16_t)thread_number();
    faasm_asan_poison((uintptr_t)memory, chunk->size, HEAP_FREED);

    lock(&heap_lock);
    *(oldest != NULL ? &newest->next : &oldest) = chunk;
    newest = chunk;
    quarantined_bytes += size_of(chunk->block);
    while (oldest != chunk && quarantined_bytes > (uint64_t)faasm_asan_options.quarantine_size_mb << 20)
        recycle_oldest();
    unlock(&heap_lock);
}
