// Checks that memory from `new`, `new[]` and malloc is freed by the matching function.
//
// The C++ library's operators call malloc, and handle its failure. Those for over-aligned types are not checked. The
// driver omits this file if the program replaces an operator, or if shared libraries would bypass the wrappers.
#include "heap.h"

ALWAYS_INLINE void *assign(void *memory, enum Family family)
{
    struct Chunk *const chunk = faasm_asan_chunk_at((uintptr_t)memory);
    if (chunk != NULL)
        chunk->family = (uint8_t)family;
    return memory;
}

INTERCEPTOR(void *, _Znwm, size_t size) { return assign(__real__Znwm(size), FAMILY_NEW); }

INTERCEPTOR(void *, _Znam, size_t size) { return assign(__real__Znam(size), FAMILY_NEW_ARRAY); }

INTERCEPTOR(void *, _ZnwmRKSt9nothrow_t, size_t size, const void *tag)
{
    return assign(__real__ZnwmRKSt9nothrow_t(size, tag), FAMILY_NEW);
}

INTERCEPTOR(void *, _ZnamRKSt9nothrow_t, size_t size, const void *tag)
{
    return assign(__real__ZnamRKSt9nothrow_t(size, tag), FAMILY_NEW_ARRAY);
}

ALWAYS_INLINE void delete_sized(void *memory, size_t size, enum Family family)
{
    const struct Chunk *const chunk = faasm_asan_chunk_at((uintptr_t)memory);
    const bool is_comparable = chunk != NULL && !chunk->is_freed && chunk->family == family;
    if (is_comparable && chunk->size != size && size != 0 && faasm_asan_options.new_delete_type_mismatch)
        faasm_asan_report_delete_size(chunk, size);
    faasm_asan_free(memory, family);
}

// These replace the library's operators, of which the remaining forms call the unsized ones.
void delete_object(void *memory) __asm__("_ZdlPv");
void delete_array(void *memory) __asm__("_ZdaPv");
void delete_sized_object(void *memory, size_t size) __asm__("_ZdlPvm");
void delete_sized_array(void *memory, size_t size) __asm__("_ZdaPvm");

void delete_object(void *memory) { faasm_asan_free(memory, FAMILY_NEW); }
void delete_array(void *memory) { faasm_asan_free(memory, FAMILY_NEW_ARRAY); }
void delete_sized_object(void *memory, size_t size) { delete_sized(memory, size, FAMILY_NEW); }
void delete_sized_array(void *memory, size_t size) { delete_sized(memory, size, FAMILY_NEW_ARRAY); }
