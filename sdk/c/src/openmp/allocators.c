// Allocators. All memory spaces are the heap; of the traits, alignment, pool size and fallback do something.
#include "runtime.h"

#include <string.h>

typedef struct {
    size_t alignment, pool_size;
    _Atomic size_t used;
    omp_uintptr_t fallback;
    omp_allocator_handle_t other;
} allocator_t;

// What lies before each block.
typedef struct {
    void *start;
    size_t size;
    omp_allocator_handle_t allocator;
} header_t;

// None for a predefined one.
static allocator_t *made_by_program(omp_allocator_handle_t handle)
{
    return handle > omp_thread_mem_alloc ? (allocator_t *)handle : NULL;
}

static bool is_power_of_two(size_t number) { return number && !(number & (number - 1)); }

static bool set_trait(allocator_t *allocator, omp_alloctrait_t trait)
{
    if (trait.value == omp_atv_default)
        return true;
    switch (trait.key) {
    case omp_atk_alignment: allocator->alignment = trait.value; return is_power_of_two(trait.value);
    case omp_atk_pool_size: allocator->pool_size = trait.value; return true;
    case omp_atk_fb_data: allocator->other = (omp_allocator_handle_t)trait.value; return true;
    case omp_atk_fallback:
        allocator->fallback = trait.value;
        return trait.value >= omp_atv_default_mem_fb && trait.value <= omp_atv_allocator_fb;
    default: return trait.key >= omp_atk_sync_hint && trait.key <= omp_atk_partition;
    }
}

omp_allocator_handle_t omp_init_allocator(omp_memspace_handle_t space, int count, const omp_alloctrait_t traits[])
{
    allocator_t *allocator = __omp_allocate(1, sizeof *allocator);
    allocator->pool_size = SIZE_MAX;
    allocator->fallback = omp_atv_default_mem_fb;
    bool good = space <= omp_low_lat_mem_space;
    for (int at = 0; at < count; at++)
        good &= set_trait(allocator, traits[at]);
    if (good && (allocator->fallback != omp_atv_allocator_fb || allocator->other))
        return (omp_allocator_handle_t)(uintptr_t)allocator;
    free(allocator);
    return omp_null_allocator;
}

void omp_destroy_allocator(omp_allocator_handle_t allocator) { free(made_by_program(allocator)); }
omp_allocator_handle_t omp_get_default_allocator(void) { return this_task()->controls.allocator; }

void omp_set_default_allocator(omp_allocator_handle_t allocator)
{
    this_task()->controls.allocator = allocator ? allocator : omp_default_mem_alloc;
}

static bool reserve(allocator_t *pool, size_t size)
{
    size_t used = pool->used;
    while (size <= pool->pool_size - used)
        if (atomic_compare_exchange_weak(&pool->used, &used, used + size))
            return true;
    return false;
}

static void *from_heap(size_t alignment, size_t size, omp_allocator_handle_t handle)
{
    const size_t more = sizeof(header_t) + alignment - 1;
    char *start = size <= SIZE_MAX - more ? malloc(size + more) : NULL;
    if (!start)
        return NULL;
    header_t *block = (header_t *)(((uintptr_t)start + more) & ~(alignment - 1));
    block[-1] = (header_t){start, size, handle};
    return block;
}

void *omp_aligned_alloc(size_t alignment, size_t size, omp_allocator_handle_t handle)
{
    if (size == 0 || !is_power_of_two(alignment))
        return NULL;
    if (!handle)
        handle = omp_get_default_allocator();
    if (alignment < _Alignof(max_align_t))
        alignment = _Alignof(max_align_t);
    allocator_t *pool = made_by_program(handle);
    if (!pool)
        return from_heap(alignment, size, handle);
    if (alignment < pool->alignment)
        alignment = pool->alignment;
    if (reserve(pool, size)) {
        void *memory = from_heap(alignment, size, handle);
        if (memory)
            return memory;
        pool->used -= size;
    }
    switch (pool->fallback) {
    case omp_atv_null_fb: return NULL;
    case omp_atv_abort_fb: __omp_fail("an allocator with omp_atv_abort_fb failed to allocate %zu bytes", size);
    case omp_atv_allocator_fb: return omp_aligned_alloc(alignment, size, pool->other);
    default: return omp_aligned_alloc(alignment, size, omp_default_mem_alloc);
    }
}

void omp_free(void *memory, omp_allocator_handle_t allocator)
{
    if (!memory)
        return;
    const header_t *header = (header_t *)memory - 1;
    allocator_t *pool = made_by_program(header->allocator);
    if (pool)
        pool->used -= header->size;
    free(header->start);
}

void *omp_alloc(size_t size, omp_allocator_handle_t allocator) { return omp_aligned_alloc(1, size, allocator); }

void *omp_aligned_calloc(size_t alignment, size_t count, size_t size, omp_allocator_handle_t allocator)
{
    if (__builtin_mul_overflow(count, size, &size))
        size = SIZE_MAX;
    void *memory = omp_aligned_alloc(alignment, size, allocator);
    return memory ? memset(memory, 0, size) : NULL;
}

void *omp_calloc(size_t count, size_t size, omp_allocator_handle_t allocator)
{
    return omp_aligned_calloc(1, count, size, allocator);
}

void *omp_realloc(void *memory, size_t size, omp_allocator_handle_t allocator, omp_allocator_handle_t old)
{
    if (!memory)
        return omp_alloc(size, allocator);
    const header_t *header = (header_t *)memory - 1;
    void *moved = omp_alloc(size, allocator ? allocator : header->allocator);
    if (moved)
        memcpy(moved, memory, size < header->size ? size : header->size);
    if (moved || size == 0)
        omp_free(memory, old);
    return moved;
}

// Variables with `allocate`: the program does not look whether it got memory.
void *__kmpc_aligned_alloc(int32_t thread, size_t alignment, size_t size, omp_allocator_handle_t allocator)
{
    void *memory = omp_aligned_alloc(alignment, size ? size : 1, allocator);
    if (!memory)
        __omp_fail("out of memory for a variable of %zu bytes", size);
    return memory;
}

void *__kmpc_alloc(int32_t thread, size_t size, omp_allocator_handle_t allocator)
{
    return __kmpc_aligned_alloc(thread, 1, size, allocator);
}

void __kmpc_free(int32_t thread, void *memory, omp_allocator_handle_t allocator) { omp_free(memory, allocator); }

// `uses_allocators`.
omp_allocator_handle_t __kmpc_init_allocator(int32_t thread, omp_memspace_handle_t space, int32_t count,
                                             const omp_alloctrait_t *traits)
{
    return omp_init_allocator(space, count, traits);
}

void __kmpc_destroy_allocator(int32_t thread, omp_allocator_handle_t allocator) { omp_destroy_allocator(allocator); }
