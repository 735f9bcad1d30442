// Describes addresses in the heap, and reports invalid calls of the allocator.
#include "heap.h"

// A chunk that is further from an address than this is not mentioned.
#define MAX_DISTANCE (4 * MAX_REDZONE)

extern char __heap_base;

static void print_saved_stack(const char *event, unsigned thread, const struct SavedStack *stack)
{
    faasm_sanitizer_print("%s by thread T%u here:\n", event, thread);
    if (stack != NULL)
        faasm_sanitizer_print_stack(stack->frames, stack->depth);
    else
        faasm_sanitizer_print("    <not recorded; ASAN_OPTIONS=malloc_context_size=30 records every stack>\n\n");
}

// Returns the last chunk that starts at or before an address, if that is in or near it.
static const struct Chunk *chunk_before(uintptr_t address)
{
    for (uintptr_t start = address & -MIN_ALIGNMENT; start > (uintptr_t)&__heap_base; start -= MIN_ALIGNMENT) {
        const struct Chunk *const chunk = faasm_asan_chunk_at(start);
        if (chunk != NULL)
            return address - start < chunk->size + MAX_DISTANCE ? chunk : NULL;
    }
    return NULL;
}

static const struct Chunk *chunk_after(uintptr_t address)
{
    const uintptr_t first = align_up(address + 1, MIN_ALIGNMENT);
    for (uintptr_t start = first; start - address < MAX_DISTANCE; start += MIN_ALIGNMENT) {
        const struct Chunk *const chunk = faasm_asan_chunk_at(start);
        if (chunk != NULL)
            return chunk;
    }
    return NULL;
}

// Between two chunks, one that is in use is the likelier target, and otherwise the nearer one.
static const struct Chunk *nearest_chunk(uintptr_t address)
{
    const struct Chunk *const before = chunk_before(address);
    if (before != NULL && address - start_of(before) <= before->size)
        return before;
    // The chunk has left the quarantine, and its neighbours have nothing to do with the error.
    if (*shadow_of(address) == HEAP_FREED)
        return NULL;
    const struct Chunk *const after = chunk_after(address);
    if (before == NULL || after == NULL)
        return before != NULL ? before : after;
    if (before->is_freed != after->is_freed)
        return before->is_freed ? after : before;
    return address - start_of(before) - before->size <= start_of(after) - address ? before : after;
}

bool faasm_asan_describe_heap(uintptr_t address)
{
    const struct Chunk *const chunk = nearest_chunk(address);
    if (chunk == NULL && *shadow_of(address) == HEAP_FREED) {
        faasm_sanitizer_print("0x%08lx was freed too long ago to know where; "
                              "raise quarantine_size_mb in ASAN_OPTIONS\n",
                              address);
        return true;
    }
    if (chunk == NULL)
        return false;
    const uintptr_t start = start_of(chunk);
    faasm_asan_print_position(address, start, chunk->size);
    faasm_sanitizer_print(" %zu-byte region [0x%08lx,0x%08lx)\n", chunk->size, start, start + chunk->size);
    if (chunk->is_freed)
        print_saved_stack("freed", chunk->free_thread, chunk->free_stack);
    print_saved_stack(chunk->is_freed ? "previously allocated" : "allocated", chunk->allocation_thread,
                      chunk->allocation_stack);
    return true;
}

static void finish(const struct Report *report, uintptr_t address)
{
    faasm_asan_print_stack(report);
    faasm_asan_describe(address);
    faasm_asan_end(report, true);
}

void faasm_asan_report_invalid_free(uintptr_t address, bool is_double)
{
    struct Report report;
    if (!faasm_asan_begin(&report, is_double ? "double-free" : "bad-free"))
        return;
    if (is_double)
        faasm_sanitizer_print("attempting double-free on 0x%08lx in thread T%u:\n", address, thread_number());
    else
        faasm_sanitizer_print("attempting free on address which was not malloc()-ed: 0x%08lx in thread T%u\n", address,
                              thread_number());
    finish(&report, address);
}

void faasm_asan_report_mismatch(const struct Chunk *chunk, enum Family family)
{
    static const char *const allocators[] = {"malloc", "operator new", "operator new []"};
    static const char *const deallocators[] = {"free", "operator delete", "operator delete []"};
    struct Report report;
    if (!faasm_asan_begin(&report, "alloc-dealloc-mismatch"))
        return;
    faasm_sanitizer_print("alloc-dealloc-mismatch (%s vs %s) on 0x%08lx\n",
                          allocators[chunk->family % COUNT(allocators)], deallocators[family], start_of(chunk));
    finish(&report, start_of(chunk));
}

void faasm_asan_report_delete_size(const struct Chunk *chunk, size_t size)
{
    struct Report report;
    if (!faasm_asan_begin(&report, "new-delete-type-mismatch"))
        return;
    faasm_sanitizer_print("new-delete-type-mismatch on 0x%08lx in thread T%u:\n"
                          "  object passed to delete has wrong type:\n"
                          "  size of the allocated type:   %zu bytes;\n"
                          "  size of the deallocated type: %zu bytes.\n",
                          start_of(chunk), thread_number(), chunk->size, size);
    finish(&report, start_of(chunk));
}

void faasm_asan_report_excessive_size(unsigned long long size)
{
    struct Report report;
    if (!faasm_asan_begin(&report, "allocation-size-too-big"))
        return;
    faasm_sanitizer_print("requested allocation size 0x%llx exceeds the address space of 4 GiB (thread T%u)\n", size,
                          thread_number());
    faasm_asan_print_stack(&report);
    faasm_sanitizer_print("HINT: with ASAN_OPTIONS=allocator_may_return_null=1, such an allocation returns NULL\n");
    faasm_asan_end(&report, false);
}
