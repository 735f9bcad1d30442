// What programs expect of fcntl.h beyond the libc's.
#ifndef FAASM_POSIX_FCNTL_H
#define FAASM_POSIX_FCNTL_H

#include_next <fcntl.h>

#ifndef O_LARGEFILE
#define O_LARGEFILE 0
#endif
#ifndef O_NDELAY
#define O_NDELAY O_NONBLOCK
#endif
#ifndef O_FSYNC
#define O_FSYNC O_SYNC
#endif
#ifndef F_DUPFD
#define F_DUPFD 0
#endif
#ifndef F_DUPFD_CLOEXEC
#define F_DUPFD_CLOEXEC 1030
#endif
#ifndef F_LOCK
#define F_ULOCK 0
#define F_LOCK 1
#define F_TLOCK 2
#define F_TEST 3
#endif
#ifndef F_GETLK
#define F_GETLK 5
#define F_SETLK 6
#define F_SETLKW 7
#define F_RDLCK 0
#define F_WRLCK 1
#define F_UNLCK 2
#endif
#ifndef F_OFD_GETLK
#define F_OFD_GETLK 36
#define F_OFD_SETLK 37
#define F_OFD_SETLKW 38
#endif

// On WASI, SQLite assumes that fcntl locks do not exist, and defaults to lock directories, which outlive a call that is
// aborted. It includes this header after it defines SQLITE_WASI, and before it chooses that default.
#if defined(SQLITE_WASI) && !defined(SQLITE_DEFAULT_UNIX_VFS)
#define SQLITE_DEFAULT_UNIX_VFS "unix"
#endif

#ifdef __cplusplus
extern "C" {
#endif

// The libc's own functions ignore the mode, and reject an access mode of 0, which is O_RDONLY on Linux.
int open(const char *path, int flags, ...) __asm__("faasm_open");
int openat(int folder, const char *path, int flags, ...) __asm__("faasm_openat");
int creat(const char *path, mode_t mode) __asm__("faasm_creat");
// The libc's own knows of no locks.
int fcntl(int fd, int what, ...) __asm__("faasm_fcntl");
int lockf(int fd, int what, off_t size);
int fallocate(int fd, int mode, off_t offset, off_t size);

#ifdef __cplusplus
}
#endif

#endif
