// Marks the redzones that clang appends to global variables, and describes addresses near them.
#include <string.h>

#include "heap.h"

// Clang's description of a variable.
struct Global {
    uintptr_t start;
    size_t size;
    size_t size_with_redzone;
    const char *name;
    const char *file;
    uintptr_t unused[3];
};

// The variables of one object file.
struct GlobalList {
    struct GlobalList *next;
    const struct Global *globals;
    size_t count;
};

// Only constructors and destructors change this list.
static struct GlobalList *lists;

void __asan_register_globals(const struct Global *globals, size_t count)
{
    for (const struct Global *global = globals; global < globals + count; global++) {
        const size_t whole = global->size & -GRANULE;
        faasm_asan_poison(global->start + whole, global->size_with_redzone - whole, GLOBAL_REDZONE);
        faasm_asan_unpoison(global->start + whole, global->size - whole);
    }
    struct GlobalList *const list = faasm_asan_allocate_metadata(sizeof *list);
    if (list != NULL) {
        *list = (struct GlobalList){lists, globals, count};
        lists = list;
    }
}

void __asan_unregister_globals(const struct Global *globals, size_t count)
{
    for (const struct Global *global = globals; global < globals + count; global++)
        faasm_asan_unpoison(global->start, global->size_with_redzone);
    for (struct GlobalList **link = &lists; *link != NULL; link = &(*link)->next) {
        if ((*link)->globals == globals) {
            *link = (*link)->next;
            return;
        }
    }
}

// The order of initializers is not checked.
void __asan_before_dynamic_init(const char *file) { (void)file; }
void __asan_after_dynamic_init(void) {}

static void print_global(const struct Global *global)
{
    if (strncmp(global->name, "_Q", 2) == 0) {
        // Flang puts a capital letter before each part of a name, as in `_QMmoduleEvariable`. The file that clang
        // knows is only a temporary one.
        const char *name = global->name;
        for (const char *position = name; *position != '\0'; position++) {
            if (*position >= 'A' && *position <= 'Z')
                name = position + 1;
        }
        faasm_sanitizer_print(" global variable '%s' (symbol %s)", name, global->name);
    } else {
        faasm_sanitizer_print(" global variable '%s' defined in '%s'", global->name, global->file);
    }
    faasm_sanitizer_print(" (0x%08lx) of size %zu\n", global->start, global->size);
}

bool faasm_asan_describe_global(uintptr_t address)
{
    // An address in a redzone may also be just before the next variable.
    const uintptr_t max_underflow = 32;
    bool is_found = false;
    for (const struct GlobalList *list = lists; list != NULL; list = list->next) {
        for (const struct Global *global = list->globals; global < list->globals + list->count; global++) {
            const bool is_within = address - global->start < global->size_with_redzone;
            if (!is_within && !(is_poisoned(address) && global->start - address < max_underflow))
                continue;
            faasm_asan_print_position(address, global->start, global->size);
            print_global(global);
            is_found = true;
        }
    }
    return is_found;
}
