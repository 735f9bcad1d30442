// The working directory. WASI has none, so it is a path that is prepended to relative paths. This file replaces the
// libc's chdir.c and getcwd.c, which keep `..` and symbolic links in that path and treat "" as ".".
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "../locked.h"
#include "file_imports.h"

#define WEAK __attribute__((weak))

// The libc's header declares the second one weak, which would not link it.
int __wasilibc_find_abspath(const char *path, const char **prefix, const char **relative);
int __wasilibc_find_relpath_alloc(const char *path, const char **prefix, char **relative, size_t *capacity,
                                  int can_grow);

LOCK(directory_lock);
static char root[] = "/";
char *__wasilibc_cwd = root;

// Writes `path`, relative to the open directory that it returns, into the buffer at `*relative`.
int __wasilibc_find_relpath_alloc(const char *path, const char **prefix, char **relative, size_t *capacity,
                                  int can_grow)
{
    if (path[0] == '\0')
        return posix_result(ENOENT);
    LOCKED(directory_lock);
    const int is_from_root = path[0] == '/' || __wasilibc_cwd[1] == '\0';
    const char *start;
    const int directory = __wasilibc_find_abspath(is_from_root ? path : __wasilibc_cwd, prefix, &start);
    const size_t size = strlen(start) + 1 + (is_from_root ? 0 : strlen(path) + 1);
    if (size > *capacity) {
        char *grown = can_grow ? realloc(*relative, size) : NULL;
        if (grown == NULL)
            return posix_result(can_grow ? ENOMEM : ENAMETOOLONG);
        *relative = grown;
        *capacity = size;
    }
    strcpy(*relative, start);
    if (!is_from_root)
        strcat(strcat(*relative, "/"), path);
    return directory;
}

int faasm_host_path(int directory, const char *path, struct host_path *into)
{
    into->directory = directory;
    into->name = path;
    if (path[0] == '\0')
        return ENOENT;
    if (directory != AT_FDCWD && path[0] != '/')
        return 0;
    const char *prefix;
    char *buffer = into->buffer;
    size_t capacity = sizeof into->buffer;
    into->directory = __wasilibc_find_relpath_alloc(path, &prefix, &buffer, &capacity, 0);
    into->name = buffer;
    return into->directory >= 0 ? 0 : errno;
}

static int change_to(int fd, const char *path)
{
    char canonical[PATH_MAX];
    const int error = host_directory_path(fd, path, strlen(path), canonical, sizeof canonical);
    char *copy = error == 0 ? strdup(canonical) : NULL;
    if (copy == NULL)
        return posix_result(error != 0 ? error : ENOMEM);
    LOCKED(directory_lock);
    if (__wasilibc_cwd != root)
        free(__wasilibc_cwd);
    __wasilibc_cwd = copy;
    return 0;
}

WEAK int chdir(const char *path)
{
    struct host_path at;
    const int error = faasm_host_path(AT_FDCWD, path, &at);
    return error == 0 ? change_to(at.directory, at.name) : posix_result(error);
}

WEAK int fchdir(int fd) { return change_to(fd, ""); }

WEAK char *getcwd(char *buffer, size_t size)
{
    LOCKED(directory_lock);
    const size_t needed = strlen(__wasilibc_cwd) + 1;
    if (buffer == NULL && size == 0)
        size = needed;
    if (size < needed) {
        errno = size == 0 ? EINVAL : ERANGE;
        return NULL;
    }
    if (buffer == NULL)
        buffer = malloc(size);
    return buffer != NULL ? strcpy(buffer, __wasilibc_cwd) : NULL;
}
