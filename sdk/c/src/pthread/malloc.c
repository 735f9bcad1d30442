// malloc for programs with threads. Each thread keeps some small blocks of each size, which it takes and gives back
// without a lock; it gets them from the heap, and returns them, several at a time.
#include <malloc.h>
#include <stdlib.h>
#include <string.h>

#include "heap.h"
#include "thread.h"

// Blocks up to this size are kept.
#define SMALL 1024
// Of one size, a thread keeps at most so many bytes: half a MiB in all.
#define KEPT_BYTES 8192
// It gets so many bytes of a size at once, which are next to each other and so share few lines with other threads.
#define FETCHED_BYTES 2048

// Else the compiler makes a call of calloc of what calloc does.
#define NO_BUILTIN __attribute__((no_builtin))

static atomic_int heap_lock;
static _Thread_local struct Cache {
    void *first;
    size_t bytes;
} caches[SMALL / GRAIN + 1];
// Once the thread ends, nothing is kept.
static _Thread_local int is_closed;

void __faasm_empty_cache(void);

static size_t size_for(size_t bytes) { return (bytes + HEAD + GRAIN - 1) / GRAIN * GRAIN; }

static void *refuse(void)
{
    errno = ENOMEM;
    return NULL;
}

static void push(struct Cache *cache, void *block, size_t size)
{
    *(void **)block = cache->first;
    cache->first = block;
    cache->bytes += size;
}

static void *pop(struct Cache *cache, size_t size)
{
    void *const block = cache->first;
    cache->first = *(void **)block;
    cache->bytes -= size;
    return block;
}

// With the lock.
static void shrink(size_t size, size_t bytes)
{
    struct Cache *const cache = &caches[size / GRAIN];
    while (cache->bytes > bytes) {
        // Blocks are often freed in or against the order of their addresses, and then go back as one run.
        char *first = pop(cache, size), *end = first + size;
        while (cache->bytes > bytes && (cache->first == end || cache->first == first - size)) {
            if (pop(cache, size) == end)
                end += size;
            else
                first -= size;
        }
        __faasm_heap_give_run(first, (size_t)(end - first));
    }
}

void __faasm_empty_cache(void)
{
    is_closed = 1;
    lock(&heap_lock);
    for (size_t size = GRAIN; size <= SMALL; size += GRAIN)
        shrink(size, 0);
    unlock(&heap_lock);
}

static void *take(size_t size, char **zeros)
{
    lock(&heap_lock);
    void *const block = __faasm_heap_take(size, zeros);
    unlock(&heap_lock);
    return block != NULL ? block : refuse();
}

static __attribute__((noinline)) void *fetch(size_t size)
{
    char *zeros;
    if (size > SMALL || is_closed)
        return take(size, &zeros);
    struct Cache *const cache = &caches[size / GRAIN];
    void **last = &cache->first;
    lock(&heap_lock);
    while (cache->bytes < FETCHED_BYTES) {
        size_t count = (FETCHED_BYTES - cache->bytes + size - 1) / size;
        char *block = __faasm_heap_take_run(size, &count);
        if (block == NULL)
            break;
        for (cache->bytes += count * size; count > 0; count--, block += size) {
            *last = block;
            last = (void **)block;
        }
    }
    *last = NULL;
    unlock(&heap_lock);
    return cache->first != NULL ? pop(cache, size) : refuse();
}

NO_BUILTIN void *malloc(size_t bytes)
{
    if (bytes > MOST_BYTES - GRAIN)
        return refuse();
    const size_t size = size_for(bytes);
    return size <= SMALL && caches[size / GRAIN].first != NULL ? pop(&caches[size / GRAIN], size) : fetch(size);
}

NO_BUILTIN void free(void *block)
{
    if (block == NULL)
        return;
    const size_t size = size_of(block);
    const int is_kept = size <= SMALL && !is_closed;
    if (is_kept) {
        push(&caches[size / GRAIN], block, size);
        if (caches[size / GRAIN].bytes <= KEPT_BYTES)
            return;
    }
    lock(&heap_lock);
    if (is_kept)
        shrink(size, KEPT_BYTES / 2);
    else
        __faasm_heap_give(block);
    unlock(&heap_lock);
}

// What has never been written takes no memory of the node, and is left so.
NO_BUILTIN void *calloc(size_t count, size_t each)
{
    size_t bytes;
    if (__builtin_mul_overflow(count, each, &bytes) || bytes > MOST_BYTES - GRAIN)
        return refuse();
    char *zeros = (char *)UINTPTR_MAX;
    char *const block = size_for(bytes) <= SMALL ? malloc(bytes) : take(size_for(bytes), &zeros);
    if (block != NULL && block < zeros)
        memset(block, 0, (size_t)(zeros - block) < bytes ? (size_t)(zeros - block) : bytes);
    return block;
}

NO_BUILTIN void *realloc(void *block, size_t bytes)
{
    if (block == NULL || bytes > MOST_BYTES - GRAIN)
        return malloc(bytes);
    const size_t has = size_of(block), size = size_for(bytes);
    if (size == has)
        return block;
    if (has > SMALL) {
        lock(&heap_lock);
        const int stays = __faasm_heap_resize(block, size);
        unlock(&heap_lock);
        if (stays)
            return block;
    }
    void *const moved = malloc(bytes);
    if (moved != NULL) {
        memcpy(moved, block, (has < size ? has : size) - HEAD);
        free(block);
    }
    return moved;
}

// Programs that bring their own are many.
WEAK void *reallocarray(void *block, size_t count, size_t each)
{
    size_t bytes;
    return __builtin_mul_overflow(count, each, &bytes) ? refuse() : realloc(block, bytes);
}

NO_BUILTIN int posix_memalign(void **into, size_t align, size_t bytes)
{
    if (align < sizeof(void *) || (align & (align - 1)) != 0)
        return EINVAL;
    void *block = NULL;
    if (align <= GRAIN) {
        block = malloc(bytes);
    } else if (bytes <= MOST_BYTES - GRAIN) {
        lock(&heap_lock);
        block = __faasm_heap_take_aligned(size_for(bytes), align);
        unlock(&heap_lock);
    }
    if (block == NULL)
        return ENOMEM;
    *into = block;
    return 0;
}

NO_BUILTIN void *aligned_alloc(size_t align, size_t bytes)
{
    void *block = NULL;
    const int error = posix_memalign(&block, align < sizeof(void *) ? sizeof(void *) : align, bytes);
    if (error != 0)
        errno = error;
    return block;
}

size_t malloc_usable_size(void *block) { return block == NULL ? 0 : size_of(block) - HEAD; }

// The libc calls these where a program's own malloc is not to be used.
void *__libc_malloc(size_t bytes) __attribute__((alias("malloc")));
void *__libc_calloc(size_t count, size_t each) __attribute__((alias("calloc")));
void __libc_free(void *block) __attribute__((alias("free")));
