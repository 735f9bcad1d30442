// dlopen and related functions, and the lifetime of libraries. A program that refers to them is linked with the
// whole libc, because its libraries have none of their own.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "../locked.h"
#include "libraries.h"

// A function that calls `host_library_caller` needs a frame of its own.
#define ENTRY_POINT __attribute__((weak, noinline))
#define MAX_SYMBOL_LENGTH 1024

int __cxa_atexit(void (*function)(void *), void *argument, void *object);
// A library gets these in place of __cxa_atexit and atexit.
int faasm_library_atexit(void (*function)(void *), void *argument, void *object);
int faasm_library_plain_atexit(void (*function)(void));

// Runs when its library is unloaded, or when the program exits.
struct ExitHandler {
    struct ExitHandler *next;
    // NULL once it has run.
    void (*function)(void *);
    void *argument;
    // Whether it runs the library's `destructor` functions, which are in .fini_array on Linux.
    bool is_finalizer;
};

struct Library faasm_dl_program = {.id = HOST_PROGRAM, .is_loaded = true, .is_initialized = true};
struct Library faasm_dl_system = {.id = HOST_PROGRAM, .path = "libc.so", .is_loaded = true, .is_initialized = true};
struct Scope faasm_dl_global = {2, {&faasm_dl_program, &faasm_dl_system}};
struct Scope faasm_dl_loaded;

static _Thread_local char error[1200];
static _Thread_local bool has_error;
LOCK(loader);

void *faasm_dl_fail(const char *format, ...)
{
    va_list values;
    va_start(values, format);
    vsnprintf(error, sizeof error, format, values);
    va_end(values);
    has_error = true;
    return NULL;
}

void *faasm_dl_fail_in_host(const char *subject)
{
    char reason[1024];
    const int len = host_library_error(reason, sizeof reason);
    return faasm_dl_fail("%s: %.*s", subject, len < (int)sizeof reason ? len : (int)sizeof reason, reason);
}

// Returns the program for an id that is not that of a loaded library.
static struct Library *object_with_id(int id)
{
    for (size_t i = 0; i < faasm_dl_loaded.count; i++)
        if (faasm_dl_loaded.objects[i]->id == id)
            return faasm_dl_loaded.objects[i];
    return &faasm_dl_program;
}

static bool is_valid_handle(const struct Library *handle)
{
    return handle == &faasm_dl_program || handle == &faasm_dl_system || scope_contains(&faasm_dl_loaded, handle);
}

static void run_exit_handler(void *argument)
{
    struct ExitHandler *const handler = argument;
    void (*const function)(void *) = handler->function;
    handler->function = NULL;
    if (function != NULL)
        function(handler->argument);
}

static bool is_finalizer(const struct Library *library, void (*function)(void *))
{
    for (int number = 0;; number++) {
        char name[32];
        const int len = snprintf(name, sizeof name, "faasm.finalizer.%d", number);
        const int64_t address = host_library_symbol(library->id, name, (size_t)len);
        if (address < 0 || address == (int64_t)(uintptr_t)function)
            return address >= 0;
    }
}

static int add_exit_handler(struct Library *library, void (*function)(void *), void *argument)
{
    if (library == &faasm_dl_program)
        return __cxa_atexit(function, argument, NULL);
    struct ExitHandler *const handler = malloc(sizeof *handler);
    if (handler == NULL)
        return -1;
    *handler = (struct ExitHandler){library->exit_handlers, function, argument, is_finalizer(library, function)};
    library->exit_handlers = handler;
    return handler->is_finalizer ? 0 : __cxa_atexit(run_exit_handler, handler, NULL);
}

// `object` is the library's __dso_handle, which is the start of its data.
int faasm_library_atexit(void (*function)(void *), void *argument, void *object)
{
    struct Library *library = &faasm_dl_program;
    for (size_t i = 0; i < faasm_dl_loaded.count; i++)
        if (faasm_dl_loaded.objects[i]->data == object)
            library = faasm_dl_loaded.objects[i];
    return add_exit_handler(library, function, argument);
}

static void call_plain_handler(void *function) { ((void (*)(void))function)(); }

ENTRY_POINT int faasm_library_plain_atexit(void (*function)(void))
{
    return add_exit_handler(object_with_id(host_library_caller()), call_plain_handler, (void *)function);
}

static bool is_bound_to(const struct Library *user, const struct Library *provider)
{
    return provider->id >= 0 && (user->bound_to[provider->id / 8] >> provider->id % 8 & 1);
}

// A depth-first traversal of dependencies.
struct Traversal {
    // Whether a library to which symbols are bound counts as a dependency.
    bool follows_bindings;
    struct Scope visited;
    // Each object comes after its dependencies, unless they form a cycle.
    struct Scope order;
};

static void visit(struct Traversal *traversal, struct Library *object)
{
    if (scope_contains(&traversal->visited, object))
        return;
    scope_add(&traversal->visited, object);
    for (size_t i = 0; i < object->need_count; i++)
        visit(traversal, object->needs[i]);
    for (size_t i = 0; traversal->follows_bindings && i < faasm_dl_loaded.count; i++)
        if (is_bound_to(object, faasm_dl_loaded.objects[i]))
            visit(traversal, faasm_dl_loaded.objects[i]);
    scope_add(&traversal->order, object);
}

// The order is glibc's: of independent libraries, the last one is initialized first, and `root` is always last.
void faasm_dl_initialize(struct Library *root)
{
    struct Scope scope;
    local_scope(root, &scope);
    struct Traversal traversal = {0};
    for (size_t i = scope.count; i-- > 0;)
        visit(&traversal, scope.objects[i]);
    for (size_t i = 0; i <= traversal.order.count; i++) {
        const bool is_last = i == traversal.order.count;
        struct Library *const library = is_last ? root : traversal.order.objects[i];
        if (library->is_initialized || (library == root && !is_last))
            continue;
        library->is_initialized = true;
        if (library->construct != NULL)
            library->construct();
    }
}

static void finalize(struct Library *library)
{
    library->is_initialized = false;
    // A handler may register others.
    while (library->exit_handlers != NULL) {
        struct ExitHandler **link = &library->exit_handlers;
        while (*link != NULL && !(*link)->is_finalizer)
            link = &(*link)->next;
        link = *link != NULL ? link : &library->exit_handlers;
        struct ExitHandler *const handler = *link;
        *link = handler->next;
        run_exit_handler(handler);
        // The libc still refers to the others.
        if (handler->is_finalizer)
            free(handler);
    }
}

// Finalizes the libraries that are not in `kept`, each before its dependencies. Returns whether there were any.
static bool finalize_others(const struct Scope *kept)
{
    // Bindings only order the libraries that named dependencies leave unordered, hence the two passes.
    struct Traversal by_bindings = {.follows_bindings = true}, by_needs = {0};
    for (size_t i = faasm_dl_loaded.count; i-- > 0;)
        visit(&by_bindings, faasm_dl_loaded.objects[i]);
    for (size_t i = 0; i < by_bindings.order.count; i++)
        visit(&by_needs, by_bindings.order.objects[i]);
    bool has_run = false;
    for (size_t i = by_needs.order.count; i-- > 0;) {
        struct Library *const library = by_needs.order.objects[i];
        if (library->id >= 0 && library->is_initialized && !scope_contains(kept, library)) {
            finalize(library);
            has_run = true;
        }
    }
    return has_run;
}

// Set while destructors run, which may call dlclose.
static bool is_finalizing;

void faasm_dl_finalize_all(void *unused)
{
    (void)unused;
    is_finalizing = true;
    finalize_others(&(struct Scope){0});
}

static void scope_remove(struct Scope *scope, const struct Library *library)
{
    size_t kept = 0;
    for (size_t i = 0; i < scope->count; i++)
        if (scope->objects[i] != library)
            scope->objects[kept++] = scope->objects[i];
    scope->count = kept;
}

static void unload(struct Library *library)
{
    scope_remove(&faasm_dl_loaded, library);
    scope_remove(&faasm_dl_global, library);
    for (size_t i = 0; i < faasm_dl_loaded.count; i++)
        if (faasm_dl_loaded.objects[i]->root == library)
            faasm_dl_loaded.objects[i]->root = NULL;
    for (size_t i = 0; i < library->attribute_count; i++)
        if (*library->attributes[i] == TAG_UNIQUE_CHOSEN)
            *library->attributes[i] = TAG_UNIQUE;
    free(library->needs);
    library->needs = NULL;
    library->need_count = 0;
    library->is_loaded = library->has_unbound_calls = false;
    memset(library->bound_to, 0, sizeof library->bound_to);
}

// Unloads the libraries that neither a handle nor another library refers to.
static void unload_unused(void)
{
    if (is_finalizing)
        return;
    is_finalizing = true;
    struct Traversal used;
    do {
        used = (struct Traversal){.follows_bindings = true};
        visit(&used, &faasm_dl_program);
        for (size_t i = 0; i < faasm_dl_loaded.count; i++)
            if (faasm_dl_loaded.objects[i]->handles > 0 || faasm_dl_loaded.objects[i]->is_nodelete)
                visit(&used, faasm_dl_loaded.objects[i]);
    } while (finalize_others(&used.visited));
    for (size_t i = faasm_dl_loaded.count; i-- > 0;)
        if (!scope_contains(&used.visited, faasm_dl_loaded.objects[i]))
            unload(faasm_dl_loaded.objects[i]);
    is_finalizing = false;
}

bool faasm_dl_relocate(size_t first, int flags)
{
    // Dependencies come first, as with glibc. This decides whose definition of a unique symbol is used.
    for (size_t i = faasm_dl_loaded.count; i-- > first;) {
        struct Library *const library = faasm_dl_loaded.objects[i];
        if (!faasm_dl_bind(library, flags))
            return false;
        if (library->relocate != NULL)
            library->relocate();
    }
    return true;
}

static bool make_global(struct Library *library)
{
    struct Scope scope;
    local_scope(library, &scope);
    for (size_t i = 0; i < scope.count; i++)
        scope_add(&faasm_dl_global, scope.objects[i]);
    for (size_t i = 0; i < faasm_dl_loaded.count; i++)
        if (!faasm_dl_bind_late(faasm_dl_loaded.objects[i]))
            return false;
    return true;
}

ENTRY_POINT void *dlopen(const char *file, int flags)
{
    LOCKED(loader);
    if (!(flags & (RTLD_NOW | RTLD_LAZY)))
        return faasm_dl_fail("%s: invalid mode for dlopen(): %s", file == NULL ? "" : file, strerror(EINVAL));
    if (file == NULL || *file == 0)
        return &faasm_dl_program;
    const size_t first = faasm_dl_loaded.count;
    struct Library *const library = faasm_dl_map(file, object_with_id(host_library_caller()), flags);
    if (library == NULL)
        return NULL;
    if (!faasm_dl_map_dependencies(library, flags) || !faasm_dl_relocate(first, flags) ||
        ((flags & RTLD_GLOBAL) && !make_global(library))) {
        while (faasm_dl_loaded.count > first)
            unload(faasm_dl_loaded.objects[faasm_dl_loaded.count - 1]);
        return NULL;
    }
    library->handles++;
    library->is_nodelete |= (flags & RTLD_NODELETE) != 0;
    if (faasm_dl_loaded.count > first)
        faasm_dl_initialize(library);
    return library;
}

ENTRY_POINT void *dlsym(void *__restrict handle, const char *__restrict name)
{
    LOCKED(loader);
    if (handle == RTLD_DEFAULT || handle == RTLD_NEXT)
        return faasm_dl_lookup(handle, name, object_with_id(host_library_caller()));
    if (!is_valid_handle(handle))
        return faasm_dl_fail("dlsym: invalid library handle");
    return faasm_dl_lookup(handle, name, NULL);
}

ENTRY_POINT int dlclose(void *handle)
{
    LOCKED(loader);
    struct Library *const library = handle;
    if (library == &faasm_dl_program || library == &faasm_dl_system)
        return 0;
    if (!is_valid_handle(library) || (library->handles == 0 && !library->is_nodelete)) {
        faasm_dl_fail("dlclose: invalid library handle");
        return -1;
    }
    if (library->handles > 0 && --library->handles == 0)
        unload_unused();
    return 0;
}

ENTRY_POINT char *dlerror(void)
{
    char *const message = has_error ? error : NULL;
    has_error = false;
    return message;
}

// Returns a copy of a symbol's name that lasts as long as the program.
static const char *intern(const char *name)
{
    static struct InternedName {
        struct InternedName *next;
        char text[];
    } *names;
    struct InternedName *found = names;
    while (found != NULL && strcmp(found->text, name) != 0)
        found = found->next;
    if (found == NULL && (found = malloc(sizeof *found + strlen(name) + 1)) != NULL) {
        strcpy(found->text, name);
        found->next = names;
        names = found;
    }
    return found == NULL ? NULL : found->text;
}

ENTRY_POINT int dladdr(const void *address, Dl_info *into)
{
    LOCKED(loader);
    struct host_symbol symbol;
    char name[MAX_SYMBOL_LENGTH + 1] = "";
    if (host_library_about(address, &symbol, name, MAX_SYMBOL_LENGTH) < 0)
        return 0;
    const struct Library *object = object_with_id(symbol.object);
    if (object->id != symbol.object)
        return 0;
    if (object == &faasm_dl_program) {
        const struct ProgramSymbol *const own = faasm_dl_program_symbol(name);
        void *unused;
        const bool is_stub = own != NULL && own->kind == SYMBOL_STUB;
        const struct Library *const original = is_stub ? faasm_dl_original(name, &unused) : NULL;
        object = original != NULL ? original : object;
    }
    const char *const path = object == &faasm_dl_program ? faasm_dl_program_path() : object->path;
    *into = (Dl_info){path, object->data, *name == 0 ? NULL : intern(name), (void *)(uintptr_t)symbol.address};
    return 1;
}
