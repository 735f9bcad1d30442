// The functions that programs and the C++ library's headers call themselves when they are instrumented.
#include "../include/sanitizer/asan_interface.h"
#include "../include/sanitizer/lsan_interface.h"
#include "address.h"

// A granule is addressable from its start, so the bytes at an unaligned end of the region stay addressable.
void __asan_poison_memory_region(const volatile void *region, size_t size)
{
    const uintptr_t start = (uintptr_t)region;
    const uintptr_t end = start + size;
    const uintptr_t first = align_up(start, GRANULE);
    const uintptr_t last = end % GRANULE != 0 && is_poisoned(end) ? align_up(end, GRANULE) : end & -GRANULE;
    if (size == 0 || first > last)
        return;
    if (start < first && !is_poisoned(start))
        *shadow_of(start) = start % GRANULE;
    faasm_asan_poison(first, last - first, POISONED_BY_USER);
}

void __asan_unpoison_memory_region(const volatile void *region, size_t size)
{
    const uintptr_t first = (uintptr_t)region & -GRANULE;
    const uintptr_t end = (uintptr_t)region + size;
    if (size > 0)
        faasm_asan_unpoison(first, (is_poisoned(end - 1) ? end : end & -GRANULE) - first);
}

int __asan_address_is_poisoned(const volatile void *address)
{
    return faasm_asan_find_poisoned((uintptr_t)address, 1) != 0;
}

void *__asan_region_is_poisoned(void *start, size_t size)
{
    return (void *)faasm_asan_find_poisoned((uintptr_t)start, size);
}

void __sanitizer_print_stack_trace(void)
{
    struct Stack stack;
    faasm_sanitizer_capture(&stack, MAX_FRAMES);
    faasm_sanitizer_begin_report();
    faasm_sanitizer_print_stack(stack.frames, stack.depth);
    faasm_sanitizer_end_report();
}

#pragma clang diagnostic ignored "-Wunused-parameter"

// The unused capacity of containers stays addressable. Libraries that are not instrumented would not update its marks.
void __sanitizer_annotate_contiguous_container(const void *start, const void *end, const void *old_middle,
                                               const void *new_middle)
{
}

void __sanitizer_annotate_double_ended_contiguous_container(const void *start, const void *end, const void *old_first,
                                                            const void *old_last, const void *new_first,
                                                            const void *new_last)
{
}

int __sanitizer_verify_double_ended_contiguous_container(const void *start, const void *first, const void *last,
                                                         const void *end)
{
    return 1;
}

// The length that `new[]` stores before an array stays addressable too.
void __asan_poison_cxx_array_cookie(size_t *cookie) {}
size_t __asan_load_cxx_array_cookie(const size_t *cookie) { return *cookie; }

// Leaks are not detected, so there is nothing to suppress.
void __lsan_disable(void) {}
void __lsan_enable(void) {}
void __lsan_ignore_object(const void *object) {}
