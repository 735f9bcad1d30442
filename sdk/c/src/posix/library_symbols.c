// Looks up symbols in the order of ld.so(8), and binds the references of libraries.
#define _GNU_SOURCE
#include <ctype.h>
#include <dlfcn.h>
#include <stdlib.h>
#include <string.h>

#include "libraries.h"

// Missing in a program with threads.
extern struct ProgramSymbol faasm_program_symbols[] __attribute__((weak));
extern const size_t faasm_program_symbol_count __attribute__((weak));

// The search for one symbol.
struct Lookup {
    const char *name;
    // The program's entry for the name, or NULL.
    struct ProgramSymbol *in_program;
    // The library whose reference is being bound, and the reference's index. NULL when an address is wanted.
    struct Library *from;
    int reference;
    // Whether the program's symbol counts even without -rdynamic.
    bool sees_private;
    // What the host returned for the definition: an address, or a result of `host_library_resolve`.
    int64_t result;
    bool has_failed;
};

static int compare_symbol(const void *name, const void *symbol)
{
    return strcmp(name, ((const struct ProgramSymbol *)symbol)->name);
}

struct ProgramSymbol *faasm_dl_program_symbol(const char *name)
{
    if (faasm_program_symbols == NULL)
        return NULL;
    return bsearch(name, faasm_program_symbols, faasm_program_symbol_count, sizeof *faasm_program_symbols,
                   compare_symbol);
}

static int compare_attribute(const void *name, const void *entry) { return strcmp(name, *(char *const *)entry + 1); }

// Returns a pointer to the tag of a library's symbol, or NULL if it is an ordinary one.
static char *attribute(const struct Library *library, const char *name)
{
    if (library->attribute_count == 0)
        return NULL;
    char **const found = bsearch(name, library->attributes, library->attribute_count, sizeof *found, compare_attribute);
    return found == NULL ? NULL : *found;
}

static bool has_attribute(const struct Library *library, const char *name, enum DescriptionTag tag)
{
    const char *const found = attribute(library, name);
    return found != NULL && *found == (char)tag;
}

static bool is_weak(const struct Library *library, const char *name)
{
    const char *const found = attribute(library, name);
    if (found != NULL)
        return *found != TAG_LOCAL;
    // Libraries from earlier SDKs have no attributes. These are type information, vtables, and local static
    // variables with their guards.
    static const char *const prefixes[] = {"_ZTI", "_ZTS", "_ZTV", "_ZZ", "_ZGV"};
    for (size_t i = 0; i < sizeof prefixes / sizeof *prefixes; i++)
        if (strncmp(name, prefixes[i], strlen(prefixes[i])) == 0)
            return true;
    return false;
}

// With LP64, a program exports three functions with the types that the host calls them with. The compiler driver gives
// the functions themselves other names.
static const char *exported_name(const struct Library *object, const char *name)
{
#define PREFIX "faasm-lp64."
    static const char *const renamed[] = {PREFIX "malloc", PREFIX "free", PREFIX "fflush"};
    for (size_t i = 0; sizeof(long) == 8 && object->id == HOST_PROGRAM && i < sizeof renamed / sizeof *renamed; i++)
        if (strcmp(name, renamed[i] + strlen(PREFIX)) == 0)
            return renamed[i];
    return name;
}

// Asks the host for the symbol `name` of an object, regardless of its visibility. An error ends the search too.
static bool probe(struct Lookup *lookup, const struct Library *object, const char *name)
{
    const bool wants_address = lookup->from == NULL;
    name = exported_name(object, name);
    const size_t len = strlen(name);
    const int64_t result = wants_address
                               ? host_library_symbol(object->id, name, len)
                               : host_library_resolve(lookup->from->id, lookup->reference, object->id, name, len);
    if (result == (wants_address ? -1 : HOST_UNDEFINED))
        return false;
    lookup->result = result;
    lookup->has_failed |= result < 0;
    return true;
}

static bool defines(struct Lookup *lookup, const struct Library *object)
{
    const struct ProgramSymbol *const symbol = lookup->in_program;
    if (object == &faasm_dl_program)
        return symbol != NULL &&
               (symbol->kind == SYMBOL_EXPORTED || symbol->kind == SYMBOL_COPY ||
                (symbol->kind == SYMBOL_PRIVATE && lookup->sees_private)) &&
               probe(lookup, object, lookup->name);
    if (object == &faasm_dl_system) {
        const char *const name = symbol == NULL ? lookup->name : symbol->system_name;
        return name != NULL && probe(lookup, object, name);
    }
    return !has_attribute(object, lookup->name, TAG_LOCAL) && probe(lookup, object, lookup->name);
}

// Returns the library whose definition of a unique symbol is used. As with glibc, it can no longer be unloaded.
static struct Library *choose_unique(struct Lookup *lookup, struct Library *found)
{
    for (size_t i = 0; i < faasm_dl_loaded.count; i++) {
        struct Library *const other = faasm_dl_loaded.objects[i];
        if (has_attribute(other, lookup->name, TAG_UNIQUE_CHOSEN) && probe(lookup, other, lookup->name))
            return other;
    }
    *attribute(found, lookup->name) = TAG_UNIQUE_CHOSEN;
    found->is_nodelete = true;
    return found;
}

// Returns the first object that defines the symbol, starting at the index `first`.
static struct Library *search(struct Lookup *lookup, const struct Scope *scope, size_t first)
{
    for (size_t i = first; i < scope->count; i++) {
        struct Library *const object = scope->objects[i];
        if (defines(lookup, object))
            return has_attribute(object, lookup->name, TAG_UNIQUE) ? choose_unique(lookup, object) : object;
    }
    return NULL;
}

// Searches as for a reference of `object`, whose local scope is `local`.
static struct Library *search_default(struct Lookup *lookup, const struct Library *object, const struct Scope *local)
{
    struct Library *found = search(lookup, object->is_deepbind ? local : &faasm_dl_global, 0);
    if (found == NULL)
        found = search(lookup, object->is_deepbind ? &faasm_dl_global : local, 0);
    // Unlike on Linux, the program's other symbols are a last resort.
    const bool is_defined = lookup->in_program != NULL && lookup->in_program->kind != SYMBOL_STUB;
    if (found == NULL && is_defined && probe(lookup, &faasm_dl_program, lookup->name))
        found = &faasm_dl_program;
    return found;
}

struct Library *faasm_dl_original(const char *name, void **address)
{
    struct Lookup lookup = {.name = name, .in_program = faasm_dl_program_symbol(name)};
    struct Library *const found = search(&lookup, &faasm_dl_global, 1);
    *address = (void *)(uintptr_t)lookup.result;
    return lookup.has_failed ? NULL : found;
}

// A symbol has one address. If the program has a stub or a copy for the definition in `found`, it is theirs.
static void use_canonical_address(struct Lookup *lookup, const struct Library *found)
{
    const struct ProgramSymbol *const symbol = lookup->in_program;
    void *address;
    if (symbol != NULL && (symbol->kind == SYMBOL_STUB || symbol->kind == SYMBOL_COPY) &&
        faasm_dl_original(lookup->name, &address) == found)
        probe(lookup, &faasm_dl_program, lookup->name);
}

// Keeps `provider` loaded as long as `user` is. Those that are never unloaded need no entry, and get none from
// glibc, which shows in the order of destructors.
static void add_dependency(struct Library *user, struct Library *provider)
{
    if (provider->id >= 0 && provider->root != &faasm_dl_program && !provider->is_nodelete)
        user->bound_to[provider->id / 8] |= (uint8_t)(1 << provider->id % 8);
}

// Collects the scope in which `object` was loaded.
static void scope_of(struct Library *object, struct Scope *scope)
{
    local_scope(object->root != NULL ? object->root : object, scope);
}

// The exit handlers of a library run when it is unloaded.
static const char *replacement(const char *name)
{
    if (strcmp(name, "__cxa_atexit") == 0)
        return "faasm_library_atexit";
    return strcmp(name, "atexit") == 0 ? "faasm_library_plain_atexit" : name;
}

enum Binding { BOUND, UNDEFINED, FAILED };

static enum Binding bind_reference(struct Library *library, const struct Scope *local, int index, const char *entry)
{
    const char *const name = replacement(entry + 1);
    const int kind = tolower(*entry);
    struct Lookup lookup = {.name = name, .in_program = faasm_dl_program_symbol(name), .from = library};
    lookup.reference = index;
    // A linker exports what the libraries on its command line refer to. Weak definitions also bind to the program's
    // without -rdynamic, which they do not on Linux.
    const bool is_linked = library->root == &faasm_dl_program;
    lookup.sees_private = is_linked || (lookup.in_program != NULL && is_weak(library, name));
    const bool prefers_own = has_attribute(library, name, TAG_LOCAL) || described(library, TAG_SYMBOLIC) != NULL ||
                             (kind != 'd' && described(library, TAG_SYMBOLIC_FUNCTIONS) != NULL);
    struct Library *found = prefers_own && probe(&lookup, library, name) ? library : NULL;
    if (found == NULL)
        found = search_default(&lookup, library, local);
    // A function of another type only shares its name with the library's own, and a call of it would trap.
    if (found != NULL && lookup.result == HOST_TYPE_MISMATCH && probe(&lookup, library, name))
        found = library;
    if (found != NULL && kind == 'p')
        use_canonical_address(&lookup, found);
    if (lookup.has_failed) {
        faasm_dl_fail_in_host(library->path);
        return FAILED;
    }
    if (found == NULL)
        return UNDEFINED;
    if (found == &faasm_dl_program && is_linked && lookup.in_program->kind == SYMBOL_PRIVATE)
        lookup.in_program->kind = SYMBOL_EXPORTED;
    add_dependency(library, found);
    return BOUND;
}

// Returns a hint for an undefined symbol of the C++ library. On Linux, a library would load that as a dependency.
static const char *undefined_symbol_hint(const char *name)
{
    static const char *const prefixes[] = {
        "_ZSt", "_ZNSt", "_ZNKSt", "_ZTISt", "_ZTINSt", "_ZTVSt", "_ZTVNSt", "_ZTTNSt", // namespace std
        "_Znw", "_Zna", "_Zdl", "_Zda",                                                 // new and delete
        "_ZTVN10__cxxabi", "__cxa_",                                                    // language support
    };
    for (size_t i = 0; i < sizeof prefixes / sizeof *prefixes; i++)
        if (strncmp(name, prefixes[i], strlen(prefixes[i])) == 0)
            return " (libraries use the program's C++ library; link the program with -lstdc++)";
    return "";
}

// Marks a call in `references` that RTLD_LAZY left undefined.
#define UNBOUND_CALL 'u'

bool faasm_dl_bind(struct Library *library, int flags)
{
    const bool is_lazy = !(flags & RTLD_NOW) && described(library, TAG_BIND_NOW) == NULL;
    struct Scope local;
    scope_of(library, &local);
    int index = -1;
    FOR_EACH_ENTRY(entry, library->references) {
        if (*entry == UNBOUND_CALL)
            *entry = 'c';
        const enum Binding binding = bind_reference(library, &local, ++index, entry);
        if (binding == FAILED)
            return false;
        if (binding == BOUND)
            continue;
        // The reference may have been bound before the library was last unloaded.
        host_library_resolve(library->id, index, HOST_NO_OBJECT, "", 0);
        if (*entry == 'c' && is_lazy) {
            *entry = UNBOUND_CALL;
            library->has_unbound_calls = true;
        } else if (islower(*entry)) {
            return faasm_dl_fail("%s: undefined symbol: %s%s", library->path, entry + 1,
                                 undefined_symbol_hint(entry + 1));
        }
    }
    return true;
}

bool faasm_dl_bind_late(struct Library *library)
{
    if (!library->has_unbound_calls)
        return true;
    struct Scope local;
    scope_of(library, &local);
    int index = -1;
    FOR_EACH_ENTRY(entry, library->references) {
        index++;
        const enum Binding binding = *entry == UNBOUND_CALL ? bind_reference(library, &local, index, entry) : UNDEFINED;
        if (binding == FAILED)
            return false;
        if (binding == BOUND)
            *entry = 'c';
    }
    return true;
}

void *faasm_dl_lookup(void *handle, const char *name, struct Library *caller)
{
    struct Lookup lookup = {.name = name, .in_program = faasm_dl_program_symbol(name)};
    struct Library *const object = handle == RTLD_DEFAULT || handle == RTLD_NEXT ? caller : handle;
    struct Library *found;
    struct Scope scope;
    if (handle == RTLD_NEXT) {
        scope_of(caller, &scope);
        if (scope.objects[0] == &faasm_dl_program)
            scope = faasm_dl_global;
        size_t position = 0;
        while (position < scope.count && scope.objects[position] != caller)
            position++;
        found = search(&lookup, &scope, position + 1);
    } else if (handle == RTLD_DEFAULT || object == &faasm_dl_program) {
        scope_of(object, &scope);
        found = search_default(&lookup, object, &scope);
    } else {
        local_scope(object, &scope);
        found = search(&lookup, &scope, 0);
    }
    if (found == NULL) {
        const char *const path = object->path != NULL ? object->path : faasm_dl_program_path();
        return faasm_dl_fail("%s: undefined symbol: %s", path, name);
    }
    if (handle == RTLD_DEFAULT)
        add_dependency(caller, found);
    use_canonical_address(&lookup, found);
    return lookup.has_failed ? faasm_dl_fail_in_host(name) : (void *)(uintptr_t)lookup.result;
}
