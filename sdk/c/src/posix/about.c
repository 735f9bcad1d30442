// stat and access, with the permissions and the owner that the host adds to WASI's filestat.
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>
#include <wasi/api.h>

#include "file_imports.h"

#define NANOSECONDS 1000000000
// The unit of st_blocks.
#define SECTOR_SIZE 512

// The host stores two fields in the padding after the file type.
union host_status {
    __wasi_filestat_t wasi;
    struct {
        uint8_t before[18];
        uint16_t mode;
        uint32_t owner;
    };
};

// These replace the libc's own, through which its stat and access and the C++ library reach the host.
int __wasilibc_nocwd_fstatat(int directory, const char *path, struct stat *status, int flags);
int __wasilibc_nocwd_faccessat(int directory, const char *path, int mode, int flags);
int plain_fstat(int fd, struct stat *status) __asm__("fstat");

static mode_t type_bits(__wasi_filetype_t type)
{
    switch (type) {
    case __WASI_FILETYPE_CHARACTER_DEVICE:
        return S_IFCHR;
    case __WASI_FILETYPE_DIRECTORY:
        return S_IFDIR;
    case __WASI_FILETYPE_REGULAR_FILE:
        return S_IFREG;
    case __WASI_FILETYPE_SOCKET_DGRAM:
    case __WASI_FILETYPE_SOCKET_STREAM:
        return S_IFSOCK;
    case __WASI_FILETYPE_SYMBOLIC_LINK:
        return S_IFLNK;
    default:
        // WASI has no type for pipes.
        return S_IFIFO;
    }
}

static struct timespec to_timespec(__wasi_timestamp_t time)
{
    return (struct timespec){.tv_sec = (time_t)(time / NANOSECONDS), .tv_nsec = (long)(time % NANOSECONDS)};
}

static int convert(int error, const union host_status *from, struct stat *into)
{
    if (error != 0)
        return posix_result(error);
    const __wasi_filestat_t *wasi = &from->wasi;
    const int is_file = wasi->filetype == __WASI_FILETYPE_REGULAR_FILE;
    const uint64_t blocks = is_file ? (wasi->size + FAASM_BLOCK_SIZE - 1) / FAASM_BLOCK_SIZE : 0;
    *into = (struct stat){
        .st_dev = wasi->dev,
        .st_ino = wasi->ino,
        .st_nlink = wasi->nlink,
        .st_mode = type_bits(wasi->filetype) | from->mode,
        .st_uid = from->owner,
        .st_gid = from->owner,
        .st_size = (off_t)wasi->size,
        .st_blksize = FAASM_BLOCK_SIZE,
        .st_blocks = (blkcnt_t)blocks * (FAASM_BLOCK_SIZE / SECTOR_SIZE),
        .st_atim = to_timespec(wasi->atim),
        .st_mtim = to_timespec(wasi->mtim),
        .st_ctim = to_timespec(wasi->ctim),
    };
    return 0;
}

int __wasilibc_nocwd_fstatat(int directory, const char *path, struct stat *status, int flags)
{
    const __wasi_lookupflags_t lookup = flags & AT_SYMLINK_NOFOLLOW ? 0 : __WASI_LOOKUPFLAGS_SYMLINK_FOLLOW;
    union host_status host;
    return convert(__wasi_path_filestat_get((__wasi_fd_t)directory, lookup, path, &host.wasi), &host, status);
}

int fstat(int fd, struct stat *status)
{
    union host_status host;
    return convert(__wasi_fd_filestat_get((__wasi_fd_t)fd, &host.wasi), &host, status);
}

__attribute__((weak)) int plain_fstat(int fd, struct stat *status) { return fstat(fd, status); }

int fstatat(int directory, const char *__restrict path, struct stat *__restrict status, int flags)
{
    struct host_path at;
    const int error = faasm_host_path(directory, path, &at);
    return error == 0 ? __wasilibc_nocwd_fstatat(at.directory, at.name, status, flags) : posix_result(error);
}

int stat(const char *__restrict path, struct stat *__restrict status) { return fstatat(AT_FDCWD, path, status, 0); }

int lstat(const char *__restrict path, struct stat *__restrict status)
{
    return fstatat(AT_FDCWD, path, status, AT_SYMLINK_NOFOLLOW);
}

int __wasilibc_nocwd_faccessat(int directory, const char *path, int mode, int flags)
{
    if ((mode & ~(R_OK | W_OK | X_OK)) != 0 || (flags & ~(AT_EACCESS | AT_SYMLINK_NOFOLLOW)) != 0)
        return posix_result(EINVAL);
    struct stat status;
    if (__wasilibc_nocwd_fstatat(directory, path, &status, flags) != 0)
        return -1;
    // Root owns the built-in files, and the user owns all others.
    const mode_t granted = status.st_uid == 0 ? status.st_mode : status.st_mode >> 6;
    return posix_result((mode & ~granted) == 0 ? 0 : EACCES);
}
