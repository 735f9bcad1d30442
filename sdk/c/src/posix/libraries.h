// The dynamic loader, which follows ld.so(8). The host compiles and instantiates libraries; the search for files
// and symbols, and the order of constructors and destructors, are decided here.
//
//   loading.c           dlopen and related functions, and the lifetime of libraries
//   library_files.c     finding and reading a library's file
//   library_symbols.c   symbol lookup and binding
//   linked.c            the libraries that the program was linked against
#ifndef FAASM_SRC_POSIX_LIBRARIES_H
#define FAASM_SRC_POSIX_LIBRARIES_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

#include "../imports.h"

// The host's limit for one call. Its ids for libraries are below this.
#define MAX_LIBRARIES 256

// Negative results of these imports are errors, whose text `host_library_error` returns. Functions that write a
// text return its full length.
#define HOST_PROGRAM (-1)
#define HOST_NO_OBJECT (-2)
struct host_library_layout {
    uint32_t data_size, data_alignment, needed_length;
};
// Compiles a library and returns its id.
FAASM_IMPORT("library_load")
int32_t host_library_load(const void *bytes, size_t len, struct host_library_layout *layout);
// Writes the NUL-terminated file names of its dependencies.
FAASM_IMPORT("library_needed") int32_t host_library_needed(int id, char *into, size_t capacity);
enum { HOST_LIBRARY_LAZY = 1, HOST_LIBRARY_GUEST_RESOLVES = 2 };
// Instantiates it, and writes the numbers of two function pointers: for its data relocations and for its constructors.
FAASM_IMPORT("library_bind")
int32_t host_library_bind(int id, void *data, const int *needs, size_t count, int flags, uint32_t entries[2]);
// Restores its initial data. Fails if these are the bytes of another library.
FAASM_IMPORT("library_renew") int32_t host_library_renew(int id, const void *bytes, size_t len);
// Writes its symbol references. Each is a letter (`d` for data, `p` for a function pointer, `c` for a call; in
// upper case if it may stay undefined), a name and a NUL.
FAASM_IMPORT("library_references") int32_t host_library_references(int id, char *into, size_t capacity);
enum { HOST_UNDEFINED, HOST_BOUND, HOST_TYPE_MISMATCH };
// Binds a reference to a symbol of `object`, if that defines it. HOST_NO_OBJECT makes the reference null.
FAASM_IMPORT("library_resolve")
int32_t host_library_resolve(int id, int reference, int object, const char *name, size_t len);
// Returns the address of a symbol of `object`, or -1 if it has none.
FAASM_IMPORT("library_symbol") int64_t host_library_symbol(int object, const char *name, size_t len);
// Returns the object that called the function in which this call is made.
FAASM_IMPORT("library_caller") int32_t host_library_caller(void);
struct host_symbol {
    int32_t object;
    uint32_t address;
};
// Describes the last symbol at or before an address.
FAASM_IMPORT("library_about")
int32_t host_library_about(const void *address, struct host_symbol *symbol, char *name, size_t capacity);
FAASM_IMPORT("library_said") int32_t host_library_error(char *into, size_t capacity);

// faasm-cc describes a library in its section "faasm.dynamic", and a program in `faasm_program_description`. A
// description is a list of NUL-terminated entries, ended by an empty one. Each starts with one of these tags.
enum DescriptionTag {
    TAG_SONAME = 'S',
    TAG_RUNPATH = 'R',
    TAG_RPATH = 'P',
    TAG_NEEDED = 'N',
    // The name of the file that was linked for the preceding dependency, in case only that was uploaded.
    TAG_NEEDED_FILE = 'F',
    TAG_SYMBOLIC = 'B',
    TAG_SYMBOLIC_FUNCTIONS = 'C',
    TAG_NODELETE = 'D',
    TAG_BIND_NOW = 'I',
    // Attributes of a library's symbols, sorted by name.
    TAG_LOCAL = 'l',
    TAG_WEAK = 'w',
    // Like STB_GNU_UNIQUE: the process uses one definition, whatever the scope.
    TAG_UNIQUE = 'u',
    // Set by the loader on the definition that is used.
    TAG_UNIQUE_CHOSEN = 'v',
};

// A symbol that the program's own objects define, or that stands in for one of a library. faasm-cc sorts them by
// name. The program's other symbols are those of the system libraries.
struct ProgramSymbol {
    const char *name;
    enum {
        SYMBOL_EXPORTED = 'e',
        // Linked without -rdynamic. Like a hidden symbol, it is still found if nothing else defines the name.
        SYMBOL_PRIVATE = 'p',
        SYMBOL_HIDDEN = 'h',
        // Calls the function in `address`.
        SYMBOL_STUB = 'f',
        // A copy of a library's data at `address`, as made by a copy relocation.
        SYMBOL_COPY = 'c',
    } kind;
    void *address;
    size_t size;
    // The name under which a system library's definition of the same symbol was linked, or NULL.
    const char *system_name;
};

// A list of objects in search order.
struct Scope {
    size_t count;
    struct Library *objects[MAX_LIBRARIES + 2];
};

// A library, the program or the system libraries. It is never freed, because its instance cannot be.
struct Library {
    int id;
    char *data;
    char *path;
    dev_t device;
    ino_t inode;
    void (*relocate)(void), (*construct)(void);
    char *description;
    // The entries of `description` with attributes of symbols.
    char **attributes;
    size_t attribute_count;
    char *references;

    // The fields below are reset when the library is opened again.
    bool is_loaded, is_initialized;
    bool is_nodelete, is_deepbind, has_unbound_calls;
    // The number of dlopen calls without a dlclose.
    int handles;
    // The name by which it was requested, and the absolute path of its directory.
    char *name, *origin;
    // The object that requested it, and the library that was passed to dlopen then (or the program).
    struct Library *requester, *root;
    struct Library **needs;
    size_t need_count;
    // The ids of the libraries to which its references are bound. It keeps them loaded.
    uint8_t bound_to[MAX_LIBRARIES / 8];
    struct ExitHandler *exit_handlers;
};

// The libc, the C++ library and the SDK are linked into the program, but have their own place in the search order.
extern struct Library faasm_dl_program, faasm_dl_system;
extern struct Scope faasm_dl_global;
// The libraries that are loaded, in the order of loading.
extern struct Scope faasm_dl_loaded;

static inline bool scope_contains(const struct Scope *scope, const struct Library *library)
{
    for (size_t i = 0; i < scope->count; i++)
        if (scope->objects[i] == library)
            return true;
    return false;
}

static inline void scope_add(struct Scope *scope, struct Library *library)
{
    if (!scope_contains(scope, library))
        scope->objects[scope->count++] = library;
}

// Collects an object and its dependencies, breadth-first.
static inline void local_scope(struct Library *root, struct Scope *scope)
{
    scope->count = 0;
    scope_add(scope, root);
    for (size_t i = 0; i < scope->count; i++)
        for (size_t need = 0; need < scope->objects[i]->need_count; need++)
            scope_add(scope, scope->objects[i]->needs[need]);
}

#define FOR_EACH_ENTRY(entry, list) \
    for (char *entry = (list); entry != NULL && *entry != 0; entry += __builtin_strlen(entry) + 1)

// Returns the text of the first entry with this tag, or NULL.
static inline const char *described(const struct Library *library, enum DescriptionTag tag)
{
    FOR_EACH_ENTRY(entry, library->description) {
        if (*entry == (char)tag)
            return entry + 1;
        // The attributes of symbols come last.
        if (*entry >= 'a')
            break;
    }
    return NULL;
}

// loading.c
// These set the message for dlerror, and return NULL.
__attribute__((format(printf, 1, 2))) void *faasm_dl_fail(const char *format, ...);
void *faasm_dl_fail_in_host(const char *subject);
// Binds and relocates the loaded libraries from the index `first` on.
bool faasm_dl_relocate(size_t first, int flags);
// Runs the constructors of `root` and its dependencies.
void faasm_dl_initialize(struct Library *root);
void faasm_dl_finalize_all(void *unused);

// library_files.c
// Returns the library for a name, and loads it unless `flags` has RTLD_NOLOAD. Its dependencies are not loaded.
struct Library *faasm_dl_map(const char *name, struct Library *requester, int flags);
// Loads the missing dependencies of `root`, breadth-first.
bool faasm_dl_map_dependencies(struct Library *root, int flags);
// The program's argv[0].
const char *faasm_dl_program_path(void);

// library_symbols.c
struct ProgramSymbol *faasm_dl_program_symbol(const char *name);
// Binds all references of a library. Undefined functions are allowed with RTLD_LAZY.
bool faasm_dl_bind(struct Library *library, int flags);
// Binds the calls that RTLD_LAZY left undefined, if they are defined now.
bool faasm_dl_bind_late(struct Library *library);
// Implements dlsym.
void *faasm_dl_lookup(void *handle, const char *name, struct Library *caller);
// Returns the library whose symbol a stub or a copy stands for, and writes its address. NULL if there is none.
struct Library *faasm_dl_original(const char *name, void **address);

#endif
