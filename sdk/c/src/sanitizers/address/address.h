// The runtime of AddressSanitizer (Serebryany et al., USENIX ATC 2012).
//
// One byte of shadow memory describes each granule of 8 bytes. It is 0 if all of them are addressable, 1 to 7 if only
// so many at the start are, and otherwise says why none is. Clang checks the shadow before each access, and marks the
// redzones in stack frames itself. Memory that nobody has marked, such as the host's mappings, is addressable.
#ifndef FAASM_SRC_SANITIZERS_ADDRESS_H
#define FAASM_SRC_SANITIZERS_ADDRESS_H

#include "../common.h"

#define GRANULE 8

enum {
    ALLOCA_LEFT_REDZONE = 0xca,
    ALLOCA_RIGHT_REDZONE = 0xcb,
    STACK_LEFT_REDZONE = 0xf1,
    STACK_MIDDLE_REDZONE = 0xf2,
    STACK_RIGHT_REDZONE = 0xf3,
    AFTER_RETURN = 0xf5,
    POISONED_BY_USER = 0xf7,
    OUT_OF_SCOPE = 0xf8,
    GLOBAL_REDZONE = 0xf9,
    HEAP_REDZONE = 0xfa,
    HEAP_FREED = 0xfd,
};

// Clang stores this in the left redzone of a frame.
struct FrameHeader {
    uint32_t magic;
    // The number of variables, and then for each its offset, its size, and the length and text of `NAME[:LINE]`.
    const char *variables;
    void *function;
    // The runtime stores this in a frame of the fake stack.
    uintptr_t stack_pointer;
};

// The settings of ASAN_OPTIONS, under their names there. docs/guides/sanitizers.md describes them.
struct AddressOptions {
    int abort_on_error;
    int address_space_mb;
    int alloc_dealloc_mismatch;
    int allocator_may_return_null;
    int check_mpi_buffers;
    int exitcode;
    int halt_on_error;
    // Negative unless it is set.
    int malloc_context_size;
    int new_delete_type_mismatch;
    int quarantine_size_mb;
    int redzone;
};

extern struct AddressOptions faasm_asan_options;
extern int __asan_option_detect_stack_use_after_return;
// The start of the shadow, or 0 before the initialization.
extern uintptr_t __asan_shadow_memory_dynamic_address;
// The highest address that has a shadow.
extern uintptr_t faasm_asan_last_address;

void __asan_init(void);
void __asan_handle_no_return(void);

ALWAYS_INLINE uint8_t *shadow_of(uintptr_t address)
{
    return (uint8_t *)(__asan_shadow_memory_dynamic_address + address / GRANULE);
}

ALWAYS_INLINE uintptr_t align_up(uintptr_t value, uintptr_t unit) { return (value + unit - 1) & -unit; }

ALWAYS_INLINE bool is_poisoned(uintptr_t address)
{
    const int8_t mark = (int8_t)*shadow_of(address);
    return mark != 0 && (int8_t)(address % GRANULE) >= mark;
}

// In these two, `start` is aligned to a granule. The first marks the whole of a last partial granule.
void faasm_asan_poison(uintptr_t start, size_t size, uint8_t mark);
// This leaves the rest of a last partial granule poisoned.
void faasm_asan_unpoison(uintptr_t start, size_t size);
// Returns the first address of a range that is not addressable, or 0.
uintptr_t faasm_asan_find_poisoned(uintptr_t start, size_t size);

// Reports an access of which at least one byte is not addressable.
void faasm_asan_report_access(uintptr_t start, size_t size, bool is_write, bool can_continue);
// Reports an error unless the whole range is addressable.
void faasm_asan_check(const void *start, size_t size, bool is_write);
#define CHECK_READ(start, size) faasm_asan_check(start, size, false)
#define CHECK_WRITE(start, size) faasm_asan_check(start, size, true)
// Reports an error if the destination and the source of a function overlap.
void faasm_asan_check_overlap(const char *kind, const void *to, size_t to_size, const void *from, size_t from_size);

// An error that is being reported.
struct Report {
    const char *kind;
    struct Stack stack;
};

// Prints the start of the first line. Returns false instead if the program continues after errors, and this one has
// already been reported.
bool faasm_asan_begin(struct Report *report, const char *kind);
// Prints the stack of the error.
void faasm_asan_print_stack(const struct Report *report);
// Prints the summary, and ends the program unless it can continue and halt_on_error is 0.
void faasm_asan_end(const struct Report *report, bool can_continue);

// Each of these prints the variable or block at or near an address, and returns false if it knows none.
bool faasm_asan_describe(uintptr_t address);
bool faasm_asan_describe_global(uintptr_t address);
bool faasm_asan_describe_heap(uintptr_t address);
bool faasm_asan_describe_stack(uintptr_t address);
// Prints `ADDRESS is located N bytes after`, `before` or `inside of`.
void faasm_asan_print_position(uintptr_t address, uintptr_t start, size_t size);

// Defines the function that the linker calls in place of another, and declares the original. The driver passes --wrap
// for each such definition. The function's body follows.
#define INTERCEPTOR(result, name, ...)                                                                                 \
    result __real_##name(__VA_ARGS__);                                                                                 \
    WEAK __attribute__((no_builtin)) result __wrap_##name(__VA_ARGS__)

#endif
