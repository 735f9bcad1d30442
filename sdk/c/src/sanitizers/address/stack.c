// Marks the stack where clang's own code does not.
#include "address.h"

#include "../../pointer_type.h"

// The size and alignment of the redzones around memory from alloca.
#define ALLOCA_REDZONE 32

// start.c defines these globals.
static uintptr_t stack_top(void)
{
    uintptr_t top;
    __asm__ volatile(".globaltype _faasm_stack_low, " POINTER_TYPE_NAME "\n"
                     ".globaltype _faasm_stack_size, " POINTER_TYPE_NAME "\n"
                     "global.get _faasm_stack_low\n"
                     "global.get _faasm_stack_size\n"
                     POINTER_TYPE_NAME ".add\n"
                     "local.set %0"
                     : "=r"(top));
    return top;
}

// A jump or an exception leaves frames without clearing their redzones. Its target is unknown, so all are cleared.
void __asan_handle_no_return(void)
{
    const uintptr_t bottom = (uintptr_t)__builtin_frame_address(0) & -GRANULE;
    const uintptr_t top = stack_top() & -GRANULE;
    if (__asan_shadow_memory_dynamic_address != 0 && bottom < top)
        faasm_asan_unpoison(bottom, top - bottom);
}

void __asan_alloca_poison(uintptr_t start, size_t size)
{
    const uintptr_t end = align_up(start + size, GRANULE);
    faasm_asan_poison(start - ALLOCA_REDZONE, ALLOCA_REDZONE, ALLOCA_LEFT_REDZONE);
    faasm_asan_unpoison(start, size);
    faasm_asan_poison(end, align_up(end, ALLOCA_REDZONE) + ALLOCA_REDZONE - end, ALLOCA_RIGHT_REDZONE);
}

void __asan_allocas_unpoison(uintptr_t bottom, uintptr_t top)
{
    if (bottom != 0 && bottom < top)
        faasm_asan_unpoison(bottom, (top - bottom) & -GRANULE);
}

void __asan_poison_stack_memory(uintptr_t start, size_t size) { faasm_asan_poison(start, size, OUT_OF_SCOPE); }
void __asan_unpoison_stack_memory(uintptr_t start, size_t size) { faasm_asan_unpoison(start, size); }

// Clang calls these for long runs of one mark.
#define SET_SHADOW(mark)                                                                                               \
    void __asan_set_shadow_##mark(uintptr_t shadow, size_t size) { __builtin_memset((void *)shadow, 0x##mark, size); }

SET_SHADOW(00)
SET_SHADOW(01)
SET_SHADOW(02)
SET_SHADOW(03)
SET_SHADOW(04)
SET_SHADOW(05)
SET_SHADOW(06)
SET_SHADOW(07)
SET_SHADOW(f1)
SET_SHADOW(f2)
SET_SHADOW(f3)
SET_SHADOW(f5)
SET_SHADOW(f8)
