// Loads the libraries that the program was linked against, before its constructors run. faasm-cc gives the program
// a stub for each function of theirs that it uses, and a copy of each variable.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "libraries.h"

// The exit code of ld.so after an error.
#define LOADER_ERROR 127

extern char faasm_program_description[] __attribute__((weak));
extern struct ProgramSymbol faasm_program_symbols[] __attribute__((weak));
extern const size_t faasm_program_symbol_count __attribute__((weak));
// The constructor of std::ios_base::Init, in a C++ program.
void *construct_streams(void *object) __asm__("_ZNSt3__28ios_base4InitC1Ev") __attribute__((weak));
int __cxa_atexit(void (*function)(void *), void *argument, void *object);
void *faasm_linked_find(struct ProgramSymbol *stub);

_Noreturn static void fail_lookup(const char *name)
{
    fprintf(stderr, "%s: symbol lookup error: undefined symbol: %s\n", faasm_dl_program_path(), name);
    _Exit(LOADER_ERROR);
}

// Called by a stub without a target. A library may interpose on a libc function that the loader itself needs, so the
// libc's is used until the libraries are ready. This path must therefore not call the libc.
__attribute__((no_builtin)) void *faasm_linked_find(struct ProgramSymbol *stub)
{
    if (stub->system_name != NULL) {
        size_t len = 0;
        while (stub->system_name[len] != 0)
            len++;
        const int64_t address = host_library_symbol(HOST_PROGRAM, stub->system_name, len);
        if (address > 0)
            return stub->address = (void *)(uintptr_t)address;
    }
    // A library that was opened with RTLD_GLOBAL may define it by now.
    struct Library *const library = faasm_dl_original(stub->name, &stub->address);
    if (library == NULL)
        fail_lookup(stub->name);
    library->is_nodelete = true;
    return stub->address;
}

static void preload(const char *list)
{
    while (list != NULL && *list != 0) {
        const size_t len = strcspn(list, ": ");
        char name[len + 1];
        memcpy(name, list, len);
        name[len] = 0;
        if (len > 0 && faasm_dl_map(name, &faasm_dl_program, RTLD_LAZY) == NULL)
            fprintf(stderr, "%s: ignoring a library in LD_PRELOAD: %s\n", faasm_dl_program_path(), dlerror());
        list += len + (list[len] != 0);
    }
}

// Fills the copies, or the stubs.
static void import_symbols(unsigned kind)
{
    for (size_t i = 0; i < faasm_program_symbol_count; i++) {
        struct ProgramSymbol *const symbol = &faasm_program_symbols[i];
        void *original;
        if (symbol->kind != kind)
            continue;
        const bool is_defined = faasm_dl_original(symbol->name, &original) != NULL;
        if (kind == SYMBOL_STUB && is_defined)
            symbol->address = original;
        else if (is_defined)
            memcpy(symbol->address, original, symbol->size);
        else if (kind == SYMBOL_COPY)
            fail_lookup(symbol->name);
    }
}

static bool load_libraries(void)
{
    const char *const bind_now = getenv("LD_BIND_NOW");
    const int flags = bind_now != NULL && *bind_now != 0 ? RTLD_NOW : RTLD_LAZY;
    preload(getenv("LD_PRELOAD"));
    if (!faasm_dl_map_dependencies(&faasm_dl_program, flags))
        return false;
    local_scope(&faasm_dl_program, &faasm_dl_global);
    return faasm_dl_relocate(0, flags);
}

__attribute__((constructor(100))) static void start(void)
{
    if (faasm_program_description == NULL)
        return;
    faasm_dl_program.description = faasm_program_description;
    if (!load_libraries()) {
        fprintf(stderr, "%s: error while loading shared libraries: %s\n", faasm_dl_program_path(), dlerror());
        _Exit(LOADER_ERROR);
    }
    import_symbols(SYMBOL_COPY);
    import_symbols(SYMBOL_STUB);
    // The standard streams are constructed with this priority too, and a library's constructor may use them.
    static char streams;
    if (construct_streams != NULL)
        construct_streams(&streams);
    faasm_dl_initialize(&faasm_dl_program);
    // This runs after the program's exit handlers and destructors, and before those of the libraries above.
    if (__cxa_atexit(faasm_dl_finalize_all, NULL, NULL) != 0) {
        fprintf(stderr, "%s: cannot register the destructors of shared libraries\n", faasm_dl_program_path());
        _Exit(LOADER_ERROR);
    }
}
