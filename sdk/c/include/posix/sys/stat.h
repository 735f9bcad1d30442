// What programs expect of sys/stat.h beyond the libc's.
#ifndef FAASM_POSIX_SYS_STAT_H
#define FAASM_POSIX_SYS_STAT_H

#include_next <sys/stat.h>

#if !defined(ACCESSPERMS) && (defined(_GNU_SOURCE) || defined(_BSD_SOURCE))
#define ACCESSPERMS 0777
#define ALLPERMS 07777
#define DEFFILEMODE 0666
#endif

#ifdef __cplusplus
extern "C" {
#endif

// The libc's own functions ignore permissions.
int stat(const char *__restrict path, struct stat *__restrict about) __asm__("faasm_stat");
int lstat(const char *__restrict path, struct stat *__restrict about) __asm__("faasm_lstat");
int fstat(int fd, struct stat *about) __asm__("faasm_fstat");
int fstatat(int folder, const char *__restrict path, struct stat *__restrict about, int flags)
    __asm__("faasm_fstatat");
int mkdir(const char *path, mode_t mode) __asm__("faasm_mkdir");
int mkdirat(int directory, const char *path, mode_t mode) __asm__("faasm_mkdirat");
mode_t umask(mode_t mask);
int chmod(const char *path, mode_t mode) __asm__("faasm_chmod");
int fchmod(int fd, mode_t mode) __asm__("faasm_fchmod");
int mkfifo(const char *path, mode_t mode);
int lchmod(const char *path, mode_t mode);
int fchmodat(int folder, const char *path, mode_t mode, int flags) __asm__("faasm_fchmodat");
int mknod(const char *path, mode_t mode, dev_t device);

#ifdef __cplusplus
}
#endif

#endif
