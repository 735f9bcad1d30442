// dlopen and its kin: reads a library's file, has the host make an instance of it beside the program's, and
// calls its constructors. Whoever refers to these is linked with all of the libc, since libraries take it from
// the program: see faasm-cc.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "../imports.h"
#include "../locked.h"

#define WEAK __attribute__((weak))
// What is at least so large the host maps, and goes back to it.
#define LARGE (1 << 18)
// As many as the host binds one to.
#define MOST_NEEDED 256

// What is to be done at the end of a library, or of the program if that comes first.
struct Ending {
    struct Ending *next;
    void (*function)(void *);
    void *argument;
};

struct Library {
    struct Library *next;
    char *path;
    dev_t device;
    ino_t inode;
    // The host's number for it.
    int id;
    // Its data.
    char *at;
    // How often it was opened, also by those that need it, and not closed. At 0 it is as if it were not there.
    int uses;
    int stays;
    void (*relocate)(void), (*construct)(void);
    struct Ending *endings;
    size_t needed;
    struct Library *needs[];
};

// The handle of the program.
static struct Library program = {.path = "main", .id = HOST_EVERYWHERE, .uses = 1};
static struct Library *libraries;
// Those whose files are being read: one that needs itself is among them.
struct Opening {
    const struct Opening *before;
    const char *path;
};
static const struct Opening *opening;

static _Thread_local char error[1200];
static _Thread_local int failed;
LOCK(loader);

__attribute__((format(printf, 1, 2))) static void *fail(const char *format, ...)
{
    va_list values;
    va_start(values, format);
    vsnprintf(error, sizeof error, format, values);
    va_end(values);
    failed = 1;
    return NULL;
}

// What the host has to say of a library.
static void *fail_of(const char *path)
{
    char said[1024];
    const int len = host_library_said(said, sizeof said - 1);
    said[len < (int)sizeof said ? len : (int)sizeof said - 1] = 0;
    return fail("%s: %s", path, said);
}

static int is_open(const struct Library *handle)
{
    const struct Library *each = libraries;
    while (each != NULL && each != handle)
        each = each->next;
    return handle == &program || (each != NULL && each->uses > 0);
}

// What a library's `__cxa_atexit` is. `object` is where its data begins.
int faasm_library_atexit(void (*function)(void *), void *argument, void *object);
int __cxa_atexit(void (*function)(void *), void *argument, void *object);

static void end_with_program(void *given)
{
    struct Ending *const ending = given;
    void (*const function)(void *) = ending->function;
    ending->function = NULL;
    if (function != NULL)
        function(ending->argument);
}

int faasm_library_atexit(void (*function)(void *), void *argument, void *object)
{
    struct Library *of = libraries;
    while (of != NULL && (of->at != object || of->uses == 0))
        of = of->next;
    if (of == NULL)
        return __cxa_atexit(function, argument, object);
    struct Ending *const ending = malloc(sizeof *ending);
    if (ending == NULL)
        return -1;
    *ending = (struct Ending){of->endings, function, argument};
    of->endings = ending;
    return __cxa_atexit(end_with_program, ending, NULL);
}

static void release(struct Library *library)
{
    if (--library->uses > 0 || library->stays) {
        library->uses += library->uses == 0;
        return;
    }
    // While they run it is still there.
    library->uses = 1;
    while (library->endings != NULL) {
        struct Ending *const ending = library->endings;
        library->endings = ending->next;
        end_with_program(ending);
    }
    library->uses = 0;
    host_library_share(library->id, 0);
    for (size_t each = library->needed; each-- > 0;)
        release(library->needs[each]);
}

// Reads a whole file.
static char *read_file(const char *path, struct stat *about, size_t *size)
{
    const int fd = open(path, O_RDONLY);
    if (fd < 0)
        return NULL;
    char *bytes = NULL;
    if (fstat(fd, about) == 0)
        errno = S_ISDIR(about->st_mode) ? EISDIR : ENOEXEC;
    if (S_ISREG(about->st_mode) && about->st_size > 0 && about->st_size < INT32_MAX)
        bytes = malloc((size_t)about->st_size);
    *size = 0;
    for (ssize_t got = 1; bytes != NULL && got > 0; *size += (size_t)got) {
        got = read(fd, bytes + *size, (size_t)about->st_size - *size);
        if (got < 0) {
            free(bytes);
            bytes = NULL;
            break;
        }
    }
    const int why = errno;
    close(fd);
    errno = why;
    return bytes;
}

// The path of a file in one of these folders, which are separated by colons.
static char *path_in(const char *folders, const char *file)
{
    while (folders != NULL && *folders != 0) {
        const size_t len = strcspn(folders, ":;");
        char *path = NULL;
        if (asprintf(&path, "%.*s%s%s", (int)len, folders, len > 0 ? "/" : "", file) < 0)
            return NULL;
        if (access(path, F_OK) == 0)
            return path;
        free(path);
        folders += len + (folders[len] != 0);
    }
    return NULL;
}

// The program has the libc's libraries within it.
static int is_of_libc(const char *file)
{
    static const char *const names[] = {"c", "m", "dl", "pthread", "rt", "util", "c++", "stdc++"};
    for (size_t each = 0; each < sizeof names / sizeof *names; each++) {
        const size_t len = strlen(names[each]);
        if (strncmp(file, "lib", 3) == 0 && strncmp(file + 3, names[each], len) == 0 &&
            strncmp(file + 3 + len, ".so", 3) == 0)
            return 1;
    }
    return 0;
}

static char *find_path(const char *file)
{
    if (strchr(file, '/') != NULL)
        return strdup(file);
    char *path = path_in(getenv("LD_LIBRARY_PATH"), file);
    return path != NULL ? path : path_in("/lib:/usr/lib:/usr/local/lib:.", file);
}

static struct Library *open_one(const char *file, int flags);

// Opens what a library needs, as its names say, one after the other; how many, or -1.
static int open_needed(const char *names, size_t len, int flags, struct Library **into)
{
    int count = 0;
    for (const char *name = names; name < names + len && count < MOST_NEEDED; name += strlen(name) + 1) {
        into[count] = open_one(name, flags & ~RTLD_NODELETE);
        if (into[count] != NULL) {
            count += into[count] != &program;
            continue;
        }
        while (count-- > 0)
            release(into[count]);
        return -1;
    }
    return count;
}

// Room for a library's data, which is zeros.
static char *room_for(uint32_t size, uint32_t align)
{
    if (size >= LARGE && align <= 1 << 16) {
        const int64_t at = host_memory_map(size);
        return at < 0 ? NULL : (char *)(uintptr_t)at;
    }
    align = align < 16 ? 16 : align;
    size = (size + align) / align * align;
    char *const at = aligned_alloc(align, size);
    return at == NULL ? NULL : memset(at, 0, size);
}

static struct Library *load(const char *path, const char *bytes, size_t size, int flags)
{
    struct {
        uint32_t size, align, names;
    } wants = {0};
    struct Library *needs[MOST_NEEDED];
    int ids[MOST_NEEDED];
    const int id = host_library_load(bytes, size, &wants);
    if (id < 0)
        return fail_of(path);
    char *const names = malloc(wants.names + 1);
    if (names == NULL)
        return fail("%s: %s", path, strerror(errno));
    host_library_needed(id, names, wants.names);
    const int needed = open_needed(names, wants.names, flags, needs);
    free(names);
    if (needed < 0)
        return NULL;
    struct Library *const made = calloc(1, sizeof *made + (size_t)needed * sizeof *needs);
    char *const at = room_for(wants.size, wants.align);
    char *const own_path = strdup(path);
    void (*entries[2])(void) = {NULL, NULL};
    int bound = -1;
    for (int each = 0; each < needed; each++)
        ids[each] = needs[each]->id;
    if (made == NULL || at == NULL || own_path == NULL)
        fail("%s: cannot allocate %u bytes for its data", path, wants.size);
    else if ((bound = host_library_bind(id, at, ids, (size_t)needed, flags & RTLD_NOW ? 0 : HOST_LIBRARY_LAZY,
                                        entries)) < 0)
        fail_of(path);
    if (bound < 0) {
        // Its data may be in use: the host may have made it before it found what is wrong.
        for (int each = needed; each-- > 0;)
            release(needs[each]);
        free(own_path);
        free(made);
        return NULL;
    }
    made->path = own_path;
    made->id = id;
    made->at = at;
    made->relocate = entries[0];
    made->construct = entries[1];
    made->needed = (size_t)needed;
    memcpy(made->needs, needs, (size_t)needed * sizeof *needs);
    made->next = libraries;
    libraries = made;
    return made;
}

static struct Library *known(const char *path, const struct stat *about)
{
    for (struct Library *each = libraries; each != NULL; each = each->next)
        if (strcmp(each->path, path) == 0 ||
            (about->st_ino != 0 && each->inode == about->st_ino && each->device == about->st_dev))
            return each;
    return NULL;
}

// Has a library that was closed be as new; 0 if its file is another one by now.
static int renew(struct Library *library, const char *bytes, size_t size, int flags)
{
    if (host_library_renew(library->id, bytes, size) != 0)
        return 0;
    for (size_t each = 0; each < library->needed; each++) {
        // It is where it was: nothing is compiled or bound anew, only its data and those of what it needs.
        if (open_one(library->needs[each]->path, flags) == library->needs[each])
            continue;
        while (each-- > 0)
            release(library->needs[each]);
        return 0;
    }
    return 1;
}

// Of programs that are linked with libraries: takes over their data.
WEAK void faasm_fill_linked(void);

static struct Library *start(struct Library *library, int flags)
{
    library->uses = 1;
    if (library->relocate != NULL)
        library->relocate();
    if (flags & RTLD_GLOBAL)
        host_library_share(library->id, 1);
    if (faasm_fill_linked != NULL)
        faasm_fill_linked();
    if (library->construct != NULL)
        library->construct();
    return library;
}

static struct Library *open_path(const char *path, int flags)
{
    struct stat about = {0};
    size_t size;
    struct Library *found;
    if (stat(path, &about) == 0 && (found = known(path, &about)) != NULL && found->uses > 0) {
        found->uses++;
        if (flags & RTLD_GLOBAL)
            host_library_share(found->id, 1);
        return found;
    }
    if (flags & RTLD_NOLOAD)
        return NULL;
    for (const struct Opening *each = opening; each != NULL; each = each->before)
        if (strcmp(each->path, path) == 0)
            return fail("%s: circular library dependency", path);
    char *const bytes = read_file(path, &about, &size);
    if (bytes == NULL)
        return fail("%s: cannot open shared object file: %s", path, strerror(errno));
    const struct Opening self = {opening, path};
    opening = &self;
    found = known(path, &about);
    if (found == NULL || !renew(found, bytes, size, flags))
        found = load(path, bytes, size, flags);
    opening = self.before;
    free(bytes);
    if (found == NULL)
        return NULL;
    found->device = about.st_dev;
    found->inode = about.st_ino;
    return start(found, flags);
}

static struct Library *open_one(const char *file, int flags)
{
    char *const path = find_path(file);
    if (path == NULL && is_of_libc(file))
        return &program;
    if (path == NULL)
        return fail("%s: cannot open shared object file: %s", file, strerror(ENOENT));
    struct Library *const found = open_path(path, flags);
    if (found != NULL)
        found->stays |= (flags & RTLD_NODELETE) != 0;
    free(path);
    return found;
}

WEAK void *dlopen(const char *file, int flags)
{
    LOCKED(loader);
    if (!(flags & (RTLD_NOW | RTLD_LAZY)))
        return fail("%s: invalid mode for dlopen(): %s", file == NULL ? "" : file, strerror(EINVAL));
    return file == NULL || *file == 0 ? &program : open_one(file, flags);
}

WEAK void *dlsym(void *__restrict handle, const char *__restrict name)
{
    LOCKED(loader);
    const struct Library *const library = handle;
    int place = HOST_EVERYWHERE;
    if (handle == RTLD_NEXT)
        place = HOST_BEHIND;
    else if (handle != RTLD_DEFAULT && !is_open(library))
        return fail("dlsym: invalid library handle");
    else if (handle != RTLD_DEFAULT)
        place = library->id;
    const int64_t found = host_library_find(place, name, strlen(name));
    if (found < -1)
        return fail_of(name);
    if (found == -1)
        return fail("%s: undefined symbol: %s", place < 0 ? program.path : library->path, name);
    return (void *)(uintptr_t)found;
}

WEAK int dlclose(void *handle)
{
    LOCKED(loader);
    if (handle == NULL || !is_open(handle)) {
        fail("dlclose: invalid library handle");
        return -1;
    }
    if (handle != &program)
        release(handle);
    return 0;
}

WEAK char *dlerror(void)
{
    char *const said = failed ? error : NULL;
    failed = 0;
    return said;
}

// Names are there for as long as the program: each address is asked for once.
struct Named {
    struct Named *next;
    const void *address;
    Dl_info info;
    char name[];
};
static struct Named *named;

WEAK int dladdr(const void *address, Dl_info *into)
{
    LOCKED(loader);
    struct Named *found = named;
    while (found != NULL && found->address != address)
        found = found->next;
    if (found == NULL) {
        uint32_t about[2];
        char name[1024];
        const int len = host_library_about(address, about, name, sizeof name);
        if (len < 0 || (found = malloc(sizeof *found + sizeof name + 1)) == NULL)
            return 0;
        const size_t kept = (size_t)len < sizeof name ? (size_t)len : sizeof name;
        memcpy(found->name, name, kept);
        found->name[kept] = 0;
        const struct Library *of = libraries;
        while (of != NULL && of->id != (int)about[0])
            of = of->next;
        of = of == NULL ? &program : of;
        found->info = (Dl_info){of->path, of->at, found->name, (void *)(uintptr_t)about[1]};
        found->address = address;
        found->next = named;
        named = found;
    }
    *into = found->info;
    return 1;
}
