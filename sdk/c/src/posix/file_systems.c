// The capacity of file systems.
#define _GNU_SOURCE
#include <fcntl.h>
#include <string.h>
#include <sys/statfs.h>
#include <sys/statvfs.h>

#include "file_imports.h"

#define WEAK __attribute__((weak))

static int describe(int fd, const char *path, struct statvfs *into)
{
    struct host_usage usage;
    const int error = host_file_system_usage(fd, path, strlen(path), &usage);
    if (error != 0)
        return posix_result(error);
    const uint64_t free_bytes = usage.max_bytes > usage.bytes ? usage.max_bytes - usage.bytes : 0;
    const uint64_t free_entries = usage.max_entries > usage.entries ? usage.max_entries - usage.entries : 0;
    *into = (struct statvfs){
        .f_bsize = FAASM_BLOCK_SIZE,
        .f_frsize = FAASM_BLOCK_SIZE,
        .f_blocks = usage.max_bytes / FAASM_BLOCK_SIZE,
        .f_bfree = free_bytes / FAASM_BLOCK_SIZE,
        .f_bavail = free_bytes / FAASM_BLOCK_SIZE,
        .f_files = usage.max_entries,
        .f_ffree = free_entries,
        .f_favail = free_entries,
        .f_flag = usage.max_entries == 0 ? ST_RDONLY : 0,
        .f_namemax = NAME_MAX,
    };
    return 0;
}

int statvfs(const char *__restrict path, struct statvfs *__restrict into)
{
    struct host_path at;
    const int error = faasm_host_path(AT_FDCWD, path, &at);
    return error == 0 ? describe(at.directory, at.name, into) : posix_result(error);
}

int fstatvfs(int fd, struct statvfs *into) { return describe(fd, "", into); }

static int to_statfs(int result, const struct statvfs *from, struct statfs *into)
{
    if (result == 0) {
        *into = (struct statfs){
            .f_bsize = from->f_bsize,
            .f_frsize = from->f_frsize,
            .f_blocks = from->f_blocks,
            .f_bfree = from->f_bfree,
            .f_bavail = from->f_bavail,
            .f_files = from->f_files,
            .f_ffree = from->f_ffree,
            .f_flags = from->f_flag,
            .f_namelen = from->f_namemax,
        };
    }
    return result;
}

int statfs(const char *path, struct statfs *into)
{
    struct statvfs status;
    return to_statfs(statvfs(path, &status), &status, into);
}

int fstatfs(int fd, struct statfs *into)
{
    struct statvfs status;
    return to_statfs(fstatvfs(fd, &status), &status, into);
}

// The plain symbols, for configure scripts that declare the functions themselves. Some libcs lack them.
WEAK int plain_statvfs(const char *path, struct statvfs *into) __asm__("statvfs");
WEAK int plain_fstatvfs(int fd, struct statvfs *into) __asm__("fstatvfs");

int plain_statvfs(const char *path, struct statvfs *into) { return statvfs(path, into); }

int plain_fstatvfs(int fd, struct statvfs *into) { return fstatvfs(fd, into); }
