// The capacity of a file system. The libc's own functions, where it has them, fail with ENOSYS.
#ifndef FAASM_POSIX_SYS_STATVFS_H
#define FAASM_POSIX_SYS_STATVFS_H

#if __has_include_next(<sys/statvfs.h>)
#include_next <sys/statvfs.h>
#else
#include <sys/types.h>

#define ST_RDONLY 1
#define ST_NOSUID 2

struct statvfs {
    unsigned long f_bsize, f_frsize;
    fsblkcnt_t f_blocks, f_bfree, f_bavail;
    fsfilcnt_t f_files, f_ffree, f_favail;
    unsigned long f_fsid, f_flag, f_namemax;
};
#endif

#ifdef __cplusplus
extern "C" {
#endif

int statvfs(const char *__restrict path, struct statvfs *__restrict into) __asm__("faasm_statvfs");
int fstatvfs(int fd, struct statvfs *into) __asm__("faasm_fstatvfs");

#ifdef __cplusplus
}
#endif

#endif
