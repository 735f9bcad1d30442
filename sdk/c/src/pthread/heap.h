// The heap that all threads share: heap.c. malloc.c holds its lock around each of these.
#ifndef FAASM_SRC_PTHREAD_HEAP_H
#define FAASM_SRC_PTHREAD_HEAP_H

#include <stddef.h>
#include <stdint.h>

// Blocks are aligned to this, and their sizes are multiples of it. A size counts the word before the block. A free
// block needs four words.
#define GRAIN (4 * __SIZEOF_SIZE_T__)
#define HEAD sizeof(size_t)
// No block is larger.
#define MOST_BYTES ((size_t)UINT32_MAX - (256u << 20))

// The heap changes the lowest bit of a block's word while the block is in use.
static inline size_t size_of(const void *block)
{
    return __atomic_load_n((const size_t *)block - 1, __ATOMIC_RELAXED) & ~(size_t)(GRAIN - 1);
}

// A block of this size, or NULL. From `*zeros` on, it has never been written.
void *__faasm_heap_take(size_t size, char **zeros);
// The same, aligned to a power of two.
void *__faasm_heap_take_aligned(size_t size, size_t align);
// Takes adjacent blocks of this size from one free block: at least one, and at most `*count`, which it updates.
// Returns the first, or NULL.
void *__faasm_heap_take_run(size_t size, size_t *count);
// Whether the block could be given this size where it is.
int __faasm_heap_resize(void *block, size_t size);
void __faasm_heap_give(void *block);
// Frees adjacent blocks that have this size in all.
void __faasm_heap_give_run(void *first, size_t size);

#endif
