// The part of AddressSanitizer's interface that the SDK implements, for programs with their own pools of memory.
#ifndef FAASM_SANITIZER_ASAN_INTERFACE_H
#define FAASM_SANITIZER_ASAN_INTERFACE_H

#include "common_interface_defs.h"

#ifdef __cplusplus
extern "C" {
#endif

void __asan_poison_memory_region(const volatile void *region, size_t size);
void __asan_unpoison_memory_region(const volatile void *region, size_t size);
int __asan_address_is_poisoned(const volatile void *address);
// Returns the first poisoned address of a range, or NULL.
void *__asan_region_is_poisoned(void *start, size_t size);
// A program may define this to return options, which ASAN_OPTIONS overrides.
const char *__asan_default_options(void);

#ifdef __cplusplus
}
#endif

#define ASAN_POISON_MEMORY_REGION(region, size) __asan_poison_memory_region(region, size)
#define ASAN_UNPOISON_MEMORY_REGION(region, size) __asan_unpoison_memory_region(region, size)

#endif
