// Records where chunks are allocated and freed.
//
// Capturing a stack costs as much as a hundred allocations. By default, it therefore stops for call sites that have
// allocated very often. The stack pointer and the size class stand in for the call site, which only a capture reveals.
#include "heap.h"

#define DEFAULT_DEPTH 30
// So many stacks are captured in any case, which takes about 0.2 s.
#define UNLIMITED_CAPTURES 20000
// After those, each site gets this many. With the number of counters, this bounds the cost to a few seconds.
#define CAPTURES_PER_SITE 32
#define SITE_BITS 13
#define BUCKET_BITS 14
#define GOLDEN_RATIO 0x9e3779b1u

// Threads update these without a lock, because a lost update only causes another capture.
static uint32_t captures;
static uint8_t captures_of_site[1 << SITE_BITS];

static Lock buckets_lock;
static struct SavedStack *buckets[1 << BUCKET_BITS];

static bool is_worth_capturing(uintptr_t stack_pointer, size_t size)
{
    const uint32_t total = __atomic_load_n(&captures, __ATOMIC_RELAXED);
    if (total < UNLIMITED_CAPTURES) {
        __atomic_store_n(&captures, total + 1, __ATOMIC_RELAXED);
        return true;
    }
    const uint32_t size_class = (uint32_t)__builtin_clzl(size | 1);
    const uint32_t site = (uint32_t)stack_pointer * 2 + size_class;
    uint8_t *const counter = &captures_of_site[site * GOLDEN_RATIO >> (32 - SITE_BITS)];
    const uint8_t count = __atomic_load_n(counter, __ATOMIC_RELAXED);
    if (count >= CAPTURES_PER_SITE)
        return false;
    __atomic_store_n(counter, count + 1, __ATOMIC_RELAXED);
    return true;
}

static bool is_same(const struct SavedStack *saved, const struct Stack *stack)
{
    uint32_t index = 0;
    while (index < saved->depth && index < stack->depth && saved->frames[index] == stack->frames[index])
        index++;
    return index == saved->depth && index == stack->depth;
}

static const struct SavedStack *intern(const struct Stack *stack)
{
    uint32_t hash = 0;
    for (uint32_t index = 0; index < stack->depth; index++)
        hash = (hash + (uint32_t)stack->frames[index] + (uint32_t)(stack->frames[index] >> 32)) * GOLDEN_RATIO;
    struct SavedStack **const bucket = &buckets[hash >> (32 - BUCKET_BITS)];
    lock(&buckets_lock);
    struct SavedStack *saved = *bucket;
    while (saved != NULL && !is_same(saved, stack))
        saved = saved->next;
    const size_t bytes = stack->depth * sizeof *stack->frames;
    if (saved == NULL && (saved = faasm_asan_allocate_metadata(sizeof *saved + bytes)) != NULL) {
        saved->next = *bucket;
        saved->depth = stack->depth;
        __builtin_memcpy(saved->frames, stack->frames, bytes);
        *bucket = saved;
    }
    unlock(&buckets_lock);
    return saved;
}

NEVER_INLINE const struct SavedStack *faasm_asan_save_stack(size_t size)
{
    const int depth = faasm_asan_options.malloc_context_size;
    struct Stack stack;
    if (depth == 0 || (depth < 0 && !is_worth_capturing((uintptr_t)&stack, size)))
        return NULL;
    faasm_sanitizer_capture(&stack, depth > 0 ? (uint32_t)depth : DEFAULT_DEPTH);
    return intern(&stack);
}
