// Creates, marks and searches the shadow memory.
#include "address.h"

#define WASM_PAGE 65536
#define MAX_ADDRESS_SPACE_MB 4096
// The main stack of a Fortran program alone has 64 MiB.
#define MIN_ADDRESS_SPACE_MB 128
// From this size on, the shadow is cleared only where it is not yet zero, so that unused pages stay untouched.
#define SPARSE_BYTES 4096

WEAK const char *__asan_default_options(void);

uintptr_t __asan_shadow_memory_dynamic_address;
uintptr_t faasm_asan_last_address;

struct AddressOptions faasm_asan_options = {.address_space_mb = MAX_ADDRESS_SPACE_MB,
                                            .alloc_dealloc_mismatch = 1,
                                            .check_mpi_buffers = 1,
                                            .exitcode = 1,
                                            .halt_on_error = 1,
                                            .malloc_context_size = -1,
                                            .new_delete_type_mismatch = 1,
                                            .quarantine_size_mb = 64,
                                            .redzone = 32};

static void read_options(const char *defaults)
{
#define OPTION(name) {#name, &faasm_asan_options.name}
    // Reports always have a stack, but programs often pass the same options to both sanitizers.
    int print_stacktrace;
    const struct Option options[] = {OPTION(abort_on_error),
                                     OPTION(address_space_mb),
                                     OPTION(alloc_dealloc_mismatch),
                                     OPTION(allocator_may_return_null),
                                     OPTION(check_mpi_buffers),
                                     OPTION(exitcode),
                                     OPTION(halt_on_error),
                                     OPTION(malloc_context_size),
                                     OPTION(new_delete_type_mismatch),
                                     OPTION(quarantine_size_mb),
                                     OPTION(redzone),
                                     {"detect_stack_use_after_return", &__asan_option_detect_stack_use_after_return},
                                     {"print_stacktrace", &print_stacktrace},
                                     {NULL, NULL}};
    faasm_sanitizer_read_options("ASAN_OPTIONS", defaults, options);
}

// If the memory limit does not allow a shadow for all addresses, the program cannot use all of them either.
static bool create_shadow(void)
{
    const int wanted = faasm_asan_options.address_space_mb;
    const uint64_t in_use = (uint64_t)__builtin_wasm_memory_size(0) * WASM_PAGE;
    for (int mb = wanted < MAX_ADDRESS_SPACE_MB ? wanted : MAX_ADDRESS_SPACE_MB; mb >= MIN_ADDRESS_SPACE_MB; mb /= 2) {
        const uint64_t bytes = (uint64_t)mb << 20;
        if (bytes < in_use + bytes / GRANULE)
            return false;
        const size_t first_page = __builtin_wasm_memory_grow(0, (size_t)(bytes / GRANULE / WASM_PAGE));
        if (first_page != SIZE_MAX) {
            faasm_asan_last_address = (uintptr_t)(bytes - 1);
            __asan_shadow_memory_dynamic_address = first_page * WASM_PAGE;
            return true;
        }
    }
    return false;
}

// The first malloc or the first constructor calls this, before there is a second thread.
void __asan_init(void)
{
    if (__asan_shadow_memory_dynamic_address != 0)
        return;
    // The program's function is instrumented, but one that only returns a string does not touch the shadow.
    read_options(__asan_default_options != NULL ? __asan_default_options() : NULL);
    if (!create_shadow()) {
        faasm_sanitizer_begin_report();
        faasm_sanitizer_print("ERROR: AddressSanitizer failed to allocate its shadow memory; raise the function's "
                              "--memory, or address_space_mb if ASAN_OPTIONS sets it\n");
        faasm_sanitizer_die(faasm_asan_options.exitcode, false);
    }
}

void __asan_version_mismatch_check_v8(void) {}

void faasm_asan_poison(uintptr_t start, size_t size, uint8_t mark)
{
    __builtin_memset(shadow_of(start), mark, (size + GRANULE - 1) / GRANULE);
}

// Returns the first byte that is not zero, or `end`.
ALWAYS_INLINE uint8_t *skip_zeros(uint8_t *position, uint8_t *end)
{
    for (uint64_t word; end - position >= (ptrdiff_t)sizeof word; position += sizeof word) {
        __builtin_memcpy(&word, position, sizeof word);
        if (word != 0)
            return position + __builtin_ctzll(word) / 8;
    }
    while (position < end && *position == 0)
        position++;
    return position;
}

void faasm_asan_unpoison(uintptr_t start, size_t size)
{
    uint8_t *position = shadow_of(start);
    uint8_t *const end = position + size / GRANULE;
    while (end - position > SPARSE_BYTES) {
        position = skip_zeros(position, end - SPARSE_BYTES);
        __builtin_memset(position, 0, SPARSE_BYTES);
        position += SPARSE_BYTES;
    }
    __builtin_memset(position, 0, (size_t)(end - position));
    if (size % GRANULE != 0)
        *end = size % GRANULE;
}

uintptr_t faasm_asan_find_poisoned(uintptr_t start, size_t size)
{
    if (size == 0 || __asan_shadow_memory_dynamic_address == 0 || start > faasm_asan_last_address)
        return 0;
    const uintptr_t last = size - 1 < faasm_asan_last_address - start ? start + size - 1 : faasm_asan_last_address;
    const uint8_t *const marked = skip_zeros(shadow_of(start), shadow_of(last));
    if (marked == shadow_of(last) && !is_poisoned(last))
        return 0;
    uintptr_t address = (uintptr_t)(marked - shadow_of(0)) * GRANULE;
    if (address < start)
        address = start;
    while (!is_poisoned(address))
        address++;
    return address;
}
