// Linux's variant of statvfs. f_type is always 0.
#ifndef FAASM_POSIX_SYS_STATFS_H
#define FAASM_POSIX_SYS_STATFS_H

#include <sys/types.h>

#ifdef __cplusplus
extern "C" {
#endif

struct statfs {
    unsigned long f_type, f_bsize;
    __UINT64_TYPE__ f_blocks, f_bfree, f_bavail, f_files, f_ffree;
    unsigned long f_namelen, f_frsize, f_flags;
};

int statfs(const char *path, struct statfs *into);
int fstatfs(int fd, struct statfs *into);

#ifdef __cplusplus
}
#endif

#endif
