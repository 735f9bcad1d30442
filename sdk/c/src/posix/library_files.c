// Finds a library's file in the order of ld.so(8), and has the host instantiate it.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
#include <wasi/api.h>

#include "libraries.h"

// Data of at least this size is mapped by the host, which provides zeros without touching the pages.
#define LARGE_DATA (1 << 18)
#define DEFAULT_PATH "/lib:/usr/lib:/usr/local/lib:."
// The compiler driver marks a library whose pointers have 8 bytes with this section.
#define LP64_SECTION "faasm.lp64"
#define DESCRIPTION_SECTION "faasm.dynamic"

struct File {
    const char *path;
    struct stat status;
    char *bytes;
    size_t size;
};

// Every library that was instantiated, by id.
static struct Library *instances[MAX_LIBRARIES];

static void *out_of_memory(const char *path) { return faasm_dl_fail("%s: %s", path, strerror(ENOMEM)); }

static void *cannot_open(const char *path, int error)
{
    return faasm_dl_fail("%s: cannot open shared object file: %s", path, strerror(error));
}

const char *faasm_dl_program_path(void)
{
    size_t count, size;
    if (faasm_dl_program.path == NULL && __wasi_args_sizes_get(&count, &size) == 0 && count > 0) {
        uint8_t **const pointers = malloc(count * sizeof *pointers + size);
        if (pointers != NULL && __wasi_args_get(pointers, (uint8_t *)(pointers + count)) == 0)
            faasm_dl_program.path = strdup((char *)pointers[0]);
        free(pointers);
    }
    return faasm_dl_program.path != NULL ? faasm_dl_program.path : "main";
}

// Returns the absolute path of a file's directory.
static char *directory_of(const char *path)
{
    const char *const slash = strrchr(path, '/');
    const int len = slash == NULL ? 0 : (int)(slash - path);
    char working[PATH_MAX] = "", *directory;
    if (*path != '/' && getcwd(working, sizeof working) == NULL)
        return NULL;
    const char *const separator = *path == '/' || len == 0 || strcmp(working, "/") == 0 ? "" : "/";
    return asprintf(&directory, "%s%s%.*s", working, separator, len, path) < 0 ? NULL : directory;
}

// A program that is not among the files has the directory in which it starts as its $ORIGIN.
static bool find_program_origin(void)
{
    if (faasm_dl_program.origin == NULL) {
        const char *const path = faasm_dl_program_path();
        faasm_dl_program.origin = directory_of(access(path, F_OK) == 0 ? path : "");
    }
    return faasm_dl_program.origin != NULL || out_of_memory(faasm_dl_program_path());
}

// Copies the first `len` bytes of `text` with $ORIGIN expanded. Returns false if the result is too long.
static bool expand(const char *text, size_t len, const char *origin, char path[PATH_MAX])
{
    size_t used = 0;
    for (const char *const end = text + len; text < end;) {
        const size_t token = strncmp(text, "$ORIGIN", 7) == 0 ? 7 : strncmp(text, "${ORIGIN}", 9) == 0 ? 9 : 0;
        const size_t added = token > 0 ? strlen(origin) : 1;
        if (used + added >= PATH_MAX)
            return false;
        memcpy(path + used, token > 0 ? origin : text, added);
        used += added;
        text += token > 0 ? token : 1;
    }
    path[used] = 0;
    return true;
}

// Searches a colon-separated list of directories, in which an empty one is the working directory.
static bool search_in(const char *directories, const struct Library *owner, const char *name, char path[PATH_MAX])
{
    while (directories != NULL && *directories != 0) {
        const size_t len = strcspn(directories, ":;");
        if (expand(directories, len, owner->origin, path)) {
            const size_t used = strlen(path);
            const char *const separator = used == 0 || path[used - 1] == '/' ? "" : "/";
            const int added = snprintf(path + used, PATH_MAX - used, "%s%s", separator, name);
            if ((size_t)added < PATH_MAX - used && access(path, F_OK) == 0)
                return true;
        }
        directories += len + (directories[len] != 0);
    }
    return false;
}

static bool search(const char *name, const struct Library *requester, char path[PATH_MAX])
{
    if (strchr(name, '/') != NULL)
        return expand(name, strlen(name), requester->origin, path) && access(path, F_OK) == 0;
    const char *const runpath = described(requester, TAG_RUNPATH);
    // A requester that was unloaded and opened again can form a cycle.
    const struct Library *owner = runpath == NULL ? requester : NULL;
    for (int depth = 0; owner != NULL && depth <= MAX_LIBRARIES; depth++, owner = owner->requester)
        if (search_in(described(owner, TAG_RPATH), owner, name, path))
            return true;
    return search_in(getenv("LD_LIBRARY_PATH"), &faasm_dl_program, name, path) ||
           search_in(runpath, requester, name, path) || search_in(DEFAULT_PATH, requester, name, path);
}

static bool is_system_library(const char *name)
{
    static const char *const prefixes[] = {"libc.so",    "libm.so",   "libdl.so",     "libpthread.so", "librt.so",
                                           "libutil.so", "libc++.so", "libstdc++.so", "libgcc_s.so"};
    for (size_t i = 0; i < sizeof prefixes / sizeof *prefixes; i++)
        if (strncmp(name, prefixes[i], strlen(prefixes[i])) == 0)
            return true;
    return false;
}

static bool read_file(struct File *file)
{
    if (!S_ISREG(file->status.st_mode) || file->status.st_size == 0 || file->status.st_size >= INT32_MAX)
        return cannot_open(file->path, S_ISDIR(file->status.st_mode) ? EISDIR : ENOEXEC);
    const size_t size = (size_t)file->status.st_size;
    const int fd = open(file->path, O_RDONLY);
    if (fd < 0)
        return cannot_open(file->path, errno);
    ssize_t got = (file->bytes = malloc(size)) == NULL ? -1 : 1;
    while (got > 0 && file->size < size && (got = read(fd, file->bytes + file->size, size - file->size)) > 0)
        file->size += (size_t)got;
    if (got < 0)
        cannot_open(file->path, errno);
    close(fd);
    return got >= 0;
}

static size_t read_leb128(const struct File *file, size_t *offset)
{
    size_t value = 0;
    for (int shift = 0; shift < 32 && *offset < file->size; shift += 7) {
        const uint8_t byte = (uint8_t)file->bytes[(*offset)++];
        value |= (size_t)(byte & 0x7f) << shift;
        if (byte < 0x80)
            break;
    }
    return value;
}

// Returns the contents of a custom section, or NULL if the library has none of this name.
static const char *find_section(const struct File *file, const char *name, size_t *len)
{
    const size_t name_len = strlen(name);
    for (size_t offset = 8, end; offset < file->size; offset = end) {
        const bool is_custom = file->bytes[offset++] == 0;
        const size_t size = read_leb128(file, &offset);
        if (size > file->size - offset)
            break;
        end = offset + size;
        if (is_custom && read_leb128(file, &offset) == name_len && offset + name_len <= end &&
            memcmp(file->bytes + offset, name, name_len) == 0) {
            *len = end - offset - name_len;
            return file->bytes + offset + name_len;
        }
    }
    return NULL;
}

// Describes a library from an earlier SDK or another compiler, of which only the dependencies are known.
static char *default_description(int id, size_t needed_length)
{
    char *const names = calloc(needed_length + 2, 1);
    char *const description = names == NULL ? NULL : calloc(2 * needed_length + 2, 1);
    if (description != NULL) {
        host_library_needed(id, names, needed_length);
        char *end = description;
        FOR_EACH_ENTRY(name, names)
            end += sprintf(end, "%c%s", TAG_NEEDED, name) + 1;
    }
    free(names);
    return description;
}

static bool read_description(struct Library *library, const struct File *file, size_t needed_length)
{
    size_t len, count = 0;
    const char *const section = find_section(file, DESCRIPTION_SECTION, &len);
    if (section == NULL)
        library->description = default_description(library->id, needed_length);
    else if ((library->description = calloc(len + 2, 1)) != NULL)
        memcpy(library->description, section, len);
    FOR_EACH_ENTRY(entry, library->description)
        count++;
    if (library->description == NULL || (library->attributes = calloc(count + 1, sizeof(char *))) == NULL)
        return false;
    FOR_EACH_ENTRY(entry, library->description)
        if (*entry >= 'a')
            library->attributes[library->attribute_count++] = entry;
    return true;
}

static char *allocate_data(uint32_t size, uint32_t alignment)
{
    if (size >= LARGE_DATA) {
        const int64_t address = host_memory_map(size);
        return address < 0 ? NULL : (char *)(uintptr_t)address;
    }
    alignment = alignment < 16 ? 16 : alignment;
    size = (size + alignment) / alignment * alignment;
    char *const data = aligned_alloc(alignment, size);
    return data == NULL ? NULL : memset(data, 0, size);
}

static bool bind_instance(struct Library *library, const struct File *file, int flags)
{
    struct host_library_layout layout;
    if ((library->id = host_library_load(file->bytes, file->size, &layout)) < 0)
        return faasm_dl_fail_in_host(file->path);
    const char *const program_abi = sizeof(long) == 8 ? "lp64" : "ilp32";
    const char *const library_abi = find_section(file, LP64_SECTION, &(size_t){0}) != NULL ? "lp64" : "ilp32";
    if (strcmp(library_abi, program_abi) != 0)
        return faasm_dl_fail("%s: the library is for %s, but the program is for %s; rebuild it with FAASM_ABI=%s",
                             file->path, library_abi, program_abi, program_abi);
    if (library->id >= MAX_LIBRARIES)
        return faasm_dl_fail("%s: too many libraries", file->path);
    if (!read_description(library, file, layout.needed_length))
        return out_of_memory(file->path);
    // The data is not freed after an error, because the instance may exist nevertheless.
    if ((library->data = allocate_data(layout.data_size, layout.data_alignment)) == NULL)
        return faasm_dl_fail("%s: cannot allocate %u bytes for its data", file->path, layout.data_size);
    uint32_t entries[2];
    const int how = HOST_LIBRARY_GUEST_RESOLVES | (flags & RTLD_NOW ? 0 : HOST_LIBRARY_LAZY);
    if (host_library_bind(library->id, library->data, NULL, 0, how, entries) < 0)
        return faasm_dl_fail_in_host(file->path);
    library->relocate = (void (*)(void))(uintptr_t)entries[0];
    library->construct = (void (*)(void))(uintptr_t)entries[1];
    const size_t len = (size_t)host_library_references(library->id, NULL, 0);
    if ((library->references = calloc(len + 1, 1)) == NULL)
        return out_of_memory(file->path);
    host_library_references(library->id, library->references, len);
    return true;
}

static bool is_same_file(const struct Library *library, const struct stat *status)
{
    return status->st_ino != 0 && library->inode == status->st_ino && library->device == status->st_dev;
}

// Instances cannot be freed, so that of an unloaded library is used again unless its file has changed.
static struct Library *instantiate(const struct File *file, int flags)
{
    for (int id = MAX_LIBRARIES; id-- > 0;) {
        struct Library *const old = instances[id];
        if (old != NULL && !old->is_loaded &&
            (is_same_file(old, &file->status) || (old->path != NULL && strcmp(old->path, file->path) == 0)) &&
            host_library_renew(id, file->bytes, file->size) == 0)
            return old;
    }
    struct Library *const library = calloc(1, sizeof *library);
    if (library == NULL)
        return out_of_memory(file->path);
    if (bind_instance(library, file, flags))
        return instances[library->id] = library;
    free(library->description);
    free(library->attributes);
    free(library);
    return NULL;
}

static bool replace(char **field, char *text)
{
    if (text == NULL)
        return false;
    // An equal string stays, because dladdr may have returned it.
    if (*field != NULL && strcmp(*field, text) == 0) {
        free(text);
    } else {
        free(*field);
        *field = text;
    }
    return true;
}

static struct Library *load(struct File *file, const char *name, struct Library *requester, int flags)
{
    struct Library *const library = read_file(file) ? instantiate(file, flags) : NULL;
    free(file->bytes);
    if (library == NULL)
        return NULL;
    if (!replace(&library->path, strdup(file->path)) || !replace(&library->name, strdup(name)) ||
        !replace(&library->origin, directory_of(file->path)))
        return out_of_memory(file->path);
    library->device = file->status.st_dev;
    library->inode = file->status.st_ino;
    library->requester = requester;
    library->is_loaded = true;
    library->is_nodelete = described(library, TAG_NODELETE) != NULL;
    library->is_deepbind = (flags & RTLD_DEEPBIND) != 0;
    scope_add(&faasm_dl_loaded, library);
    return library;
}

static struct Library *loaded_by_name(const char *name)
{
    for (size_t i = 0; i < faasm_dl_loaded.count; i++) {
        struct Library *const library = faasm_dl_loaded.objects[i];
        const char *const soname = described(library, TAG_SONAME);
        const bool is_literal = strchr(name, '$') == NULL;
        if ((is_literal && strcmp(library->name, name) == 0) || strcmp(library->path, name) == 0 ||
            (soname != NULL && strcmp(soname, name) == 0))
            return library;
    }
    return NULL;
}

// `fallback` is another file name to try, or NULL.
static struct Library *map(const char *name, const char *fallback, struct Library *requester, int flags)
{
    char path[PATH_MAX];
    struct Library *library = loaded_by_name(name);
    if (library != NULL)
        return library;
    if (!find_program_origin())
        return NULL;
    if (!search(name, requester, path)) {
        if (is_system_library(name))
            return &faasm_dl_system;
        if (fallback != NULL && (library = loaded_by_name(fallback)) != NULL)
            return library;
        if (fallback == NULL || !search(fallback, requester, path))
            return cannot_open(name, ENOENT);
    }
    struct File file = {.path = path};
    if (stat(path, &file.status) != 0)
        return cannot_open(path, errno);
    for (size_t i = 0; i < faasm_dl_loaded.count; i++)
        if (is_same_file(faasm_dl_loaded.objects[i], &file.status))
            return faasm_dl_loaded.objects[i];
    return flags & RTLD_NOLOAD ? NULL : load(&file, name, requester, flags);
}

struct Library *faasm_dl_map(const char *name, struct Library *requester, int flags)
{
    return map(name, NULL, requester, flags);
}

// Every object depends on the system libraries, after those that it names.
static bool map_needed(struct Library *library, int flags)
{
    struct Scope needs = {0};
    // Libraries that are loaded before the program's dependencies come from LD_PRELOAD.
    if (library == &faasm_dl_program)
        needs = faasm_dl_loaded;
    FOR_EACH_ENTRY(entry, library->description) {
        if (*entry != TAG_NEEDED)
            continue;
        const char *const next = entry + strlen(entry) + 1;
        struct Library *const need = map(entry + 1, *next == TAG_NEEDED_FILE ? next + 1 : NULL, library, flags);
        if (need == NULL)
            return false;
        scope_add(&needs, need);
    }
    scope_add(&needs, &faasm_dl_system);
    if ((library->needs = malloc(needs.count * sizeof *library->needs)) == NULL)
        return out_of_memory(library->path);
    memcpy(library->needs, needs.objects, needs.count * sizeof *library->needs);
    library->need_count = needs.count;
    return true;
}

bool faasm_dl_map_dependencies(struct Library *root, int flags)
{
    if (root == &faasm_dl_program && (!find_program_origin() || !map_needed(root, flags)))
        return false;
    // The list grows meanwhile, which makes the order breadth-first.
    for (size_t i = 0; i < faasm_dl_loaded.count; i++) {
        struct Library *const library = faasm_dl_loaded.objects[i];
        if (library->needs != NULL)
            continue;
        library->root = root;
        if (!map_needed(library, flags))
            return false;
    }
    return true;
}
