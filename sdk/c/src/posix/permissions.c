// Changes the permissions and the owner of files, with the rights of an unprivileged user.
#define _GNU_SOURCE
#include <fcntl.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
#include <wasi/api.h>

#include "file_imports.h"

#define WEAK __attribute__((weak))

int fchmod(int fd, mode_t mode) { return posix_result(host_file_mode(fd, mode)); }

int fchmodat(int directory, const char *path, mode_t mode, int flags)
{
    struct host_path at;
    const int error = flags & ~AT_SYMLINK_NOFOLLOW ? EINVAL : faasm_host_path(directory, path, &at);
    if (error != 0)
        return posix_result(error);
    const uint32_t lookup = flags & AT_SYMLINK_NOFOLLOW ? 0 : __WASI_LOOKUPFLAGS_SYMLINK_FOLLOW;
    return posix_result(host_path_set_mode(at.directory, lookup, at.name, strlen(at.name), mode));
}

int chmod(const char *path, mode_t mode) { return fchmodat(AT_FDCWD, path, mode, 0); }

WEAK int lchmod(const char *path, mode_t mode) { return fchmodat(AT_FDCWD, path, mode, AT_SYMLINK_NOFOLLOW); }

// There is only one user and one group, so the only permitted change is none.
static int keep_owner(const struct stat *status, uid_t owner, gid_t group)
{
    const int is_same =
        (owner == (uid_t)-1 || owner == status->st_uid) && (group == (gid_t)-1 || group == status->st_gid);
    return posix_result(is_same ? 0 : EPERM);
}

int fchown(int fd, uid_t owner, gid_t group)
{
    struct stat status;
    return fstat(fd, &status) == 0 ? keep_owner(&status, owner, group) : -1;
}

int fchownat(int directory, const char *path, uid_t owner, gid_t group, int flags)
{
    struct stat status;
    return fstatat(directory, path, &status, flags) == 0 ? keep_owner(&status, owner, group) : -1;
}

int chown(const char *path, uid_t owner, gid_t group) { return fchownat(AT_FDCWD, path, owner, group, 0); }

int lchown(const char *path, uid_t owner, gid_t group)
{
    return fchownat(AT_FDCWD, path, owner, group, AT_SYMLINK_NOFOLLOW);
}

WEAK int eaccess(const char *path, int mode) { return access(path, mode); }

WEAK int euidaccess(const char *path, int mode) { return access(path, mode); }

// The plain symbols, for configure scripts that declare the functions themselves. Some libcs lack them.
WEAK int plain_chmod(const char *path, mode_t mode) __asm__("chmod");
WEAK int plain_fchmod(int fd, mode_t mode) __asm__("fchmod");
WEAK int plain_fchmodat(int directory, const char *path, mode_t mode, int flags) __asm__("fchmodat");

int plain_chmod(const char *path, mode_t mode) { return chmod(path, mode); }

int plain_fchmod(int fd, mode_t mode) { return fchmod(fd, mode); }

int plain_fchmodat(int directory, const char *path, mode_t mode, int flags)
{
    return fchmodat(directory, path, mode, flags);
}
