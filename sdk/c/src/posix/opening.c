// Opens and creates files and directories with permissions, which the libc's own functions ignore.
#include <fcntl.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <string.h>
#include <sys/stat.h>
#include <wasi/api.h>

#include "file_imports.h"

// A program may define functions with these names.
#define WEAK __attribute__((weak))
#define READ_RIGHTS (__WASI_RIGHTS_FD_READ | __WASI_RIGHTS_FD_READDIR)
#define WRITE_RIGHTS                                                                              \
    (__WASI_RIGHTS_FD_WRITE | __WASI_RIGHTS_FD_DATASYNC | __WASI_RIGHTS_FD_ALLOCATE |             \
     __WASI_RIGHTS_FD_FILESTAT_SET_SIZE)
// The libc's O_ flags contain WASI's fdflags in their low bits, followed by its oflags.
#define FLAG_BITS 12
#define FLAG_MASK ((1 << FLAG_BITS) - 1)

// Called by the libc's fopen, opendir and mkdir, and so by the C++ library.
int __wasilibc_nocwd_openat_nomode(int directory, const char *path, int flags);
int __wasilibc_nocwd_mkdirat_nomode(int directory, const char *path);

static _Atomic mode_t creation_mask = 022;

WEAK mode_t umask(mode_t mask) { return atomic_exchange(&creation_mask, mask & 0777); }

static int open_in(int directory, const char *path, int flags, mode_t mode)
{
    __wasi_fdstat_t status;
    int fd, error = __wasi_fd_fdstat_get((__wasi_fd_t)directory, &status);
    if (error != 0)
        return posix_result(error);
    __wasi_rights_t rights = status.fs_rights_inheriting;
    // O_RDONLY is 0 on Linux, so programs often omit it.
    if ((flags & O_RDONLY) == 0 && (flags & O_ACCMODE) != 0)
        rights &= ~READ_RIGHTS;
    if ((flags & O_WRONLY) == 0)
        rights &= ~WRITE_RIGHTS;
    const uint32_t lookup = flags & O_NOFOLLOW ? 0 : __WASI_LOOKUPFLAGS_SYMLINK_FOLLOW;
    error = host_path_open(directory, lookup, path, strlen(path), (flags >> FLAG_BITS) & FLAG_MASK, rights,
                           flags & FLAG_MASK, mode & 07777 & ~creation_mask, &fd);
    return error == 0 ? fd : posix_result(error);
}

static int open_at(int directory, const char *path, int flags, mode_t mode)
{
    struct host_path at;
    const int error = faasm_host_path(directory, path, &at);
    return error == 0 ? open_in(at.directory, at.name, flags, mode) : posix_result(error);
}

int __wasilibc_nocwd_openat_nomode(int directory, const char *path, int flags)
{
    return open_in(directory, path, flags, 0666);
}

// A call without variadic arguments passes a null list. Programs that omit the mode get the default one.
static mode_t mode_argument(int flags, va_list arguments)
{
    return flags & O_CREAT && arguments != NULL ? va_arg(arguments, mode_t) : 0666;
}

int open(const char *path, int flags, ...)
{
    va_list arguments;
    va_start(arguments, flags);
    const mode_t mode = mode_argument(flags, arguments);
    va_end(arguments);
    return open_at(AT_FDCWD, path, flags, mode);
}

int openat(int directory, const char *path, int flags, ...)
{
    va_list arguments;
    va_start(arguments, flags);
    const mode_t mode = mode_argument(flags, arguments);
    va_end(arguments);
    return open_at(directory, path, flags, mode);
}

WEAK int creat(const char *path, mode_t mode) { return open_at(AT_FDCWD, path, O_WRONLY | O_CREAT | O_TRUNC, mode); }

static int mkdir_in(int directory, const char *path, mode_t mode)
{
    return posix_result(host_path_create_directory(directory, path, strlen(path), mode & 01777 & ~creation_mask));
}

int __wasilibc_nocwd_mkdirat_nomode(int directory, const char *path) { return mkdir_in(directory, path, 0777); }

WEAK int mkdirat(int directory, const char *path, mode_t mode)
{
    struct host_path at;
    const int error = faasm_host_path(directory, path, &at);
    return error == 0 ? mkdir_in(at.directory, at.name, mode) : posix_result(error);
}

WEAK int mkdir(const char *path, mode_t mode) { return mkdirat(AT_FDCWD, path, mode); }
