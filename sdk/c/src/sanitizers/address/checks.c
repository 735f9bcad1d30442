// The functions that instrumented code calls to check or report an access, and the checks of the interceptors.
#include "address.h"

NEVER_INLINE void faasm_asan_report_negative_size(uintptr_t start, size_t size)
{
    struct Report report;
    if (!faasm_asan_begin(&report, "negative-size-param"))
        return;
    faasm_sanitizer_print("negative-size-param: (size=%ld)\n", (long)size);
    faasm_asan_print_stack(&report);
    faasm_asan_describe(start);
    faasm_asan_end(&report, false);
}

NEVER_INLINE void faasm_asan_check(const void *pointer, size_t size, bool is_write)
{
    const uintptr_t start = (uintptr_t)pointer;
    if (start + size < start)
        faasm_asan_report_negative_size(start, size);
    else if (faasm_asan_find_poisoned(start, size) != 0)
        faasm_asan_report_access(start, size, is_write, true);
}

NEVER_INLINE void faasm_asan_report_overlap(const char *kind, uintptr_t to, size_t to_size, uintptr_t from,
                                            size_t from_size)
{
    struct Report report;
    if (!faasm_asan_begin(&report, kind))
        return;
    faasm_sanitizer_print("%s: memory ranges [0x%08lx,0x%08lx) and [0x%08lx,0x%08lx) overlap\n", kind, to, to + to_size,
                          from, from + from_size);
    faasm_asan_print_stack(&report);
    faasm_asan_describe(to);
    faasm_asan_describe(from);
    faasm_asan_end(&report, true);
}

void faasm_asan_check_overlap(const char *kind, const void *to, size_t to_size, const void *from, size_t from_size)
{
    const uintptr_t first = (uintptr_t)to;
    const uintptr_t second = (uintptr_t)from;
    if (to_size > 0 && from_size > 0 && first < second + from_size && second < first + to_size)
        faasm_asan_report_overlap(kind, first, to_size, second, from_size);
}

// Code that is compiled with -fsanitize-recover=address calls the `noabort` variants. Very large functions leave the
// check to the runtime as well.
#define ACCESS(check, report, parameters, size, is_write)                                                              \
    void __asan_report_##report parameters { faasm_asan_report_access(address, size, is_write, false); }               \
    void __asan_report_##report##_noabort parameters { faasm_asan_report_access(address, size, is_write, true); }      \
    void __asan_##check parameters                                                                                     \
    {                                                                                                                  \
        if (faasm_asan_find_poisoned(address, size) != 0)                                                              \
            faasm_asan_report_access(address, size, is_write, false);                                                  \
    }                                                                                                                  \
    void __asan_##check##_noabort parameters                                                                           \
    {                                                                                                                  \
        if (faasm_asan_find_poisoned(address, size) != 0)                                                              \
            faasm_asan_report_access(address, size, is_write, true);                                                   \
    }

#define ACCESSES_OF_SIZE(size)                                                                                         \
    ACCESS(load##size, load##size, (uintptr_t address), size, false)                                                   \
    ACCESS(store##size, store##size, (uintptr_t address), size, true)

ACCESSES_OF_SIZE(1)
ACCESSES_OF_SIZE(2)
ACCESSES_OF_SIZE(4)
ACCESSES_OF_SIZE(8)
ACCESSES_OF_SIZE(16)
ACCESS(loadN, load_n, (uintptr_t address, size_t size), size, false)
ACCESS(storeN, store_n, (uintptr_t address, size_t size), size, true)

void *__asan_memcpy(void *to, const void *from, size_t size)
{
    CHECK_READ(from, size);
    CHECK_WRITE(to, size);
    // The compiler itself copies a structure onto itself.
    if (to != from)
        faasm_asan_check_overlap("memcpy-param-overlap", to, size, from, size);
    return __builtin_memmove(to, from, size);
}

void *__asan_memmove(void *to, const void *from, size_t size)
{
    CHECK_READ(from, size);
    CHECK_WRITE(to, size);
    return __builtin_memmove(to, from, size);
}

void *__asan_memset(void *to, int value, size_t size)
{
    CHECK_WRITE(to, size);
    return __builtin_memset(to, value, size);
}
