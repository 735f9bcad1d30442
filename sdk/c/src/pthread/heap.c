// The heap of a program with threads. Free neighbours are merged at once, and free blocks are kept in lists by size
// with a bit for each list that has any, so that each call takes a few steps while others wait for the lock.
#include "heap.h"

#include <string.h>

#define PAGE 65536
// The memory grows by at least this: all threads wait meanwhile.
#define LEAST_GROWTH (4 * PAGE)
// Each power of two has 16 lists.
#define STEP_BITS 4
#define STEPS (1u << STEP_BITS)
#define ROWS 25
// Of a list whose blocks may be too small, so many are looked at.
#define MOST_LOOKS 8

// Bits of a block's word.
enum { FOLLOWS_FREE = 1, IS_FREE = 2 };

// A free block; its size is also in its last word. A region ends with a block of no size that is in use.
struct Free {
    struct Free *next, **place;
};

// What the linker has left of the first memory.
extern char __heap_base, __heap_end;

static struct Free *lists[ROWS * STEPS];
static uint32_t rows_with_any, steps_with_any[ROWS];
// The end of the last region, and from where on nothing but that end's two words has been written.
static uintptr_t end, untouched;

static size_t *word_of(void *block) { return (size_t *)block - 1; }

static unsigned list_of(size_t size)
{
    const size_t grains = size / GRAIN;
    if (grains < STEPS)
        return grains;
    const unsigned shift = 31 - STEP_BITS - (unsigned)__builtin_clz((uint32_t)grains);
    return shift * STEPS + (grains >> shift);
}

static void enlist(char *block, size_t size)
{
    const unsigned list = list_of(size);
    struct Free *const free = (struct Free *)block;
    *word_of(block) = size | IS_FREE;
    word_of(block + size)[-1] = size;
    *word_of(block + size) |= FOLLOWS_FREE;
    *free = (struct Free){lists[list], &lists[list]};
    if (free->next != NULL)
        free->next->place = &free->next;
    lists[list] = free;
    steps_with_any[list / STEPS] |= 1u << list % STEPS;
    rows_with_any |= 1u << list / STEPS;
}

// Returns its size.
static size_t delist(char *block)
{
    const struct Free *const free = (struct Free *)block;
    const size_t size = size_of(block);
    const unsigned list = list_of(size);
    *free->place = free->next;
    if (free->next != NULL)
        free->next->place = free->place;
    if (lists[list] == NULL && (steps_with_any[list / STEPS] &= ~(1u << list % STEPS)) == 0)
        rows_with_any &= ~(1u << list / STEPS);
    return size;
}

static char *find(size_t size)
{
    unsigned list = list_of(size), looks = 0;
    for (struct Free *free = lists[list]; free != NULL && looks < MOST_LOOKS; free = free->next, looks++)
        if (size_of(free) >= size)
            return (char *)free;
    unsigned row = list / STEPS;
    uint32_t steps = steps_with_any[row] & (~1u << list % STEPS);
    if (steps == 0) {
        const uint32_t rows = rows_with_any & (~1u << row);
        if (rows == 0)
            return NULL;
        row = (unsigned)__builtin_ctz(rows);
        steps = steps_with_any[row];
    }
    return (char *)lists[row * STEPS + (unsigned)__builtin_ctz(steps)];
}

void __faasm_heap_give(void *given)
{
    char *block = given;
    size_t size = size_of(block);
    if (*word_of(block + size) & IS_FREE)
        size += delist(block + size);
    if (*word_of(block) & FOLLOWS_FREE) {
        block -= word_of(block)[-1];
        size += delist(block);
    }
    enlist(block, size);
}

void __faasm_heap_give_run(void *first, size_t size)
{
    *word_of(first) = size | (*word_of(first) & FOLLOWS_FREE);
    __faasm_heap_give(first);
}

// Adds memory that is zeros. The host maps memory for others too, so it may not be next to the last.
static void add_region(uintptr_t from, uintptr_t to)
{
    const int continues = from == end;
    char *const block = (char *)(continues ? from : from + GRAIN);
    const int follows_free = continues && (*word_of(block) & FOLLOWS_FREE);
    *word_of(block) = (to - (uintptr_t)block) | (follows_free ? FOLLOWS_FREE : 0);
    __faasm_heap_give(block);
    if (follows_free)
        memset(block - 2 * HEAD, 0, 2 * HEAD);
    else
        untouched = (uintptr_t)block + sizeof(struct Free);
    end = to;
}

static int grow(size_t bytes)
{
    const size_t pages = (bytes + GRAIN + PAGE - 1) / PAGE, before = __builtin_wasm_memory_grow(0, pages);
    if (before == SIZE_MAX)
        return 0;
    // The end of a memory of 4 GiB is no address.
    const uintptr_t to = (before + pages) * PAGE;
    add_region(before * PAGE, to != 0 ? to : to - GRAIN);
    return 1;
}

// How much is free at the end of the memory, which growing adds to.
static size_t free_at_end(void)
{
    const int is_last = end == __builtin_wasm_memory_size(0) * PAGE;
    return is_last && end != 0 && (*word_of((char *)end) & FOLLOWS_FREE) ? word_of((char *)end)[-1] : 0;
}

// The free block at the end of the heap is the last choice, so that the block before it can still grow in place.
static char *spare_end(char *block, size_t size)
{
    if ((uintptr_t)block + size_of(block) != end)
        return block;
    const size_t has = delist(block);
    char *const other = find(size);
    enlist(block, has);
    return other != NULL ? other : block;
}

static char *find_or_grow(size_t size)
{
    const uintptr_t first = ((uintptr_t)&__heap_base + GRAIN - 1) / GRAIN * GRAIN;
    if (end == 0 && first + 2 * GRAIN <= (uintptr_t)&__heap_end)
        add_region(first, (uintptr_t)&__heap_end);
    char *block;
    while ((block = find(size)) == NULL) {
        const size_t there = free_at_end();
        if (there >= size)
            return (char *)end - there;
        if (!(size - there < LEAST_GROWTH && grow(LEAST_GROWTH)) && !grow(size - there))
            return NULL;
    }
    return spare_end(block, size);
}

// Makes a block of `size` of one that has `has` and is in no list; what follows it is in use.
static void cut(char *block, size_t has, size_t size)
{
    *word_of(block) = size | (*word_of(block) & FOLLOWS_FREE);
    if (has > size)
        enlist(block + size, has - size);
    else
        *word_of(block + size) &= ~(size_t)FOLLOWS_FREE;
    if ((uintptr_t)block + size + sizeof(struct Free) > untouched)
        untouched = (uintptr_t)block + size + sizeof(struct Free);
}

void *__faasm_heap_take(size_t size, char **zeros)
{
    char *const block = find_or_grow(size);
    if (block == NULL)
        return NULL;
    *zeros = (char *)untouched;
    cut(block, delist(block), size);
    // Where its size was, if it was not cut.
    word_of(block + size)[-1] = 0;
    return block;
}

void *__faasm_heap_take_run(size_t size, size_t *count)
{
    char *const first = find_or_grow(size);
    if (first == NULL)
        return NULL;
    const size_t has = delist(first);
    if (has < *count * size)
        *count = has / size;
    cut(first, has, *count * size);
    *word_of(first) = size | (*word_of(first) & FOLLOWS_FREE);
    for (size_t index = 1; index < *count; index++)
        *word_of(first + index * size) = size;
    return first;
}

void *__faasm_heap_take_aligned(size_t size, size_t align)
{
    char *const block = align <= MOST_BYTES - size ? find_or_grow(size + align) : NULL;
    if (block == NULL)
        return NULL;
    const size_t has = delist(block), before = -(uintptr_t)block % align;
    if (before > 0)
        enlist(block, before);
    cut(block + before, has - before, size);
    return block + before;
}

int __faasm_heap_resize(void *given, size_t size)
{
    char *const block = given, *const next = block + size_of(block);
    size_t has = size_of(block), behind = *word_of(next) & IS_FREE ? size_of(next) : 0;
    // The last block grows with the memory.
    if (has + behind < size && (uintptr_t)next + behind == end && end == __builtin_wasm_memory_size(0) * PAGE &&
        grow(size - has - behind))
        behind = *word_of(next) & IS_FREE ? size_of(next) : 0;
    if (has + behind < size)
        return 0;
    if (behind > 0)
        has += delist(next);
    cut(block, has, size);
    return 1;
}
