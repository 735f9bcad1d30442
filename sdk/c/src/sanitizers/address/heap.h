// The allocator of AddressSanitizer. It takes blocks from ../../pthread/heap.c, surrounds them with redzones, and
// delays their reuse in a quarantine.
#ifndef FAASM_SRC_SANITIZERS_HEAP_H
#define FAASM_SRC_SANITIZERS_HEAP_H

#include "address.h"

#define MIN_ALIGNMENT 16
#define MAX_REDZONE 2048

// The functions that have allocated a chunk, or that are freeing it.
enum Family { FAMILY_MALLOC, FAMILY_NEW, FAMILY_NEW_ARRAY };

// A stack that is stored once, however many chunks refer to it.
struct SavedStack {
    struct SavedStack *next;
    uint32_t depth;
    uint64_t frames[];
};

// The header of an allocation. It is at the end of the left redzone, directly before the program's bytes.
struct Chunk {
    // The next in the quarantine.
    _Alignas(MIN_ALIGNMENT) struct Chunk *next;
    // The block of the underlying heap.
    char *block;
    // These are NULL if they were not recorded.
    const struct SavedStack *allocation_stack;
    const struct SavedStack *free_stack;
    uint16_t allocation_thread;
    uint16_t free_thread;
    size_t size;
    // This depends on the chunk's address, so that a copy of a header is not mistaken for one.
    uint32_t signature;
    uint8_t family;
    bool is_freed;
};

_Static_assert(sizeof(struct Chunk) % MIN_ALIGNMENT == 0, "the bytes after a header are aligned");

ALWAYS_INLINE uintptr_t start_of(const struct Chunk *chunk) { return (uintptr_t)(chunk + 1); }

// Returns the chunk whose bytes start at an address, or NULL. It may be in the quarantine.
struct Chunk *faasm_asan_chunk_at(uintptr_t start);
// Returns NULL and sets errno if there is no memory. `alignment` is a power of two.
void *faasm_asan_allocate(size_t size, size_t alignment, bool is_zeroed);
// Returns the chunk if it may be freed, and otherwise reports why not.
struct Chunk *faasm_asan_check_free(void *memory, enum Family family);
void faasm_asan_free(void *memory, enum Family family);
// Allocates memory that is never freed, or returns NULL.
void *faasm_asan_allocate_metadata(size_t size);

// Records the current stack for an allocation or a free of this size, or returns NULL.
const struct SavedStack *faasm_asan_save_stack(size_t size);

void faasm_asan_report_invalid_free(uintptr_t address, bool is_double);
void faasm_asan_report_mismatch(const struct Chunk *chunk, enum Family family);
void faasm_asan_report_delete_size(const struct Chunk *chunk, size_t size);
void faasm_asan_report_excessive_size(unsigned long long size);

#endif
