// The host's extensions of WASI for permissions and file systems. Each import returns an errno.
#ifndef FAASM_SRC_POSIX_FILE_IMPORTS_H
#define FAASM_SRC_POSIX_FILE_IMPORTS_H

#include <errno.h>
#include <limits.h>

#include "../imports.h"

// Like WASI's path_open. It gives a new file this mode, and checks the permissions of an existing one.
FAASM_IMPORT("path_open_with_mode")
int32_t host_path_open(int directory, uint32_t lookup_flags, const char *path, size_t length, uint32_t open_flags,
                       uint64_t rights, uint32_t fd_flags, uint32_t mode, int *fd);
FAASM_IMPORT("path_create_directory_with_mode")
int32_t host_path_create_directory(int directory, const char *path, size_t length, uint32_t mode);
FAASM_IMPORT("path_set_mode")
int32_t host_path_set_mode(int directory, uint32_t lookup_flags, const char *path, size_t length, uint32_t mode);

struct host_usage {
    uint64_t max_bytes, bytes, max_entries, entries;
};
// An empty path refers to the descriptor itself. Everything is 0 for built-in files, pipes and sockets.
FAASM_IMPORT("file_system_usage")
int32_t host_file_system_usage(int fd, const char *path, size_t length, struct host_usage *usage);

// Writes the canonical path of a directory, with a terminating NUL. An empty path refers to the descriptor itself.
FAASM_IMPORT("directory_path")
int32_t host_directory_path(int fd, const char *path, size_t length, char *canonical, size_t capacity);

// The unit in which the host stores and caches file data.
#define FAASM_BLOCK_SIZE 4096

// A path as the host takes it: relative to an open directory.
struct host_path {
    int directory;
    const char *name;
    char buffer[PATH_MAX + 1];
};

// Converts the arguments of a function such as openat. Returns an errno.
int faasm_host_path(int directory, const char *path, struct host_path *into);

// Converts an errno to the result of a POSIX function.
static inline int posix_result(int error)
{
    if (error == 0)
        return 0;
    errno = error;
    return -1;
}

#endif
