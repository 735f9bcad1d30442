// Advisory file locks: fcntl, lockf and flock, with the arguments and errors of Linux.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdint.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include "../imports.h"
#include "../interrupts.h"

static int fail(int error)
{
    errno = error;
    return -1;
}

// The offset that l_start is relative to, or -1.
static off_t origin(int fd, int whence)
{
    struct stat about;
    switch (whence) {
    case SEEK_SET:
        return 0;
    case SEEK_CUR:
        return lseek(fd, 0, SEEK_CUR);
    case SEEK_END:
        return fstat(fd, &about) == 0 ? about.st_size : -1;
    default:
        return fail(EINVAL);
    }
}

// Returns an errno. A signal can interrupt only a request that waits.
static int request_lock(int fd, int owner, int command, struct host_lock *lock)
{
    if (command != HOST_LOCK_WAIT)
        return host_file_lock(fd, owner, command, lock);
    return -FAASM_BLOCKING(fd, FAASM_RESTART, -host_file_lock(fd, owner, command, lock));
}

static int lock_range(int fd, int owner, int command, struct flock *lock)
{
    struct host_lock asked = {.length = lock->l_len, .type = lock->l_type, .pid = getpid()};
    off_t last, base = origin(fd, lock->l_whence);
    if (base < 0)
        return -1;
    if (__builtin_add_overflow(base, lock->l_start, &asked.start))
        return fail(EOVERFLOW);
    if (asked.start < 0 || (asked.length < 0 && asked.start + asked.length < 0))
        return fail(EINVAL);
    if (asked.length < 0) {
        asked.start += asked.length;
        asked.length = -asked.length;
    } else if (asked.length > 0 && __builtin_add_overflow(asked.start, asked.length - 1, &last)) {
        return fail(EOVERFLOW);
    }
    if (owner == HOST_LOCK_OPEN_FILE && lock->l_pid != 0)
        return fail(EINVAL);
    int error = request_lock(fd, owner, command, &asked);
    if (error != 0)
        return fail(error);
    if (command != HOST_LOCK_TEST)
        return 0;
    lock->l_type = (short)asked.type;
    if (asked.type != F_UNLCK) {
        lock->l_whence = SEEK_SET;
        lock->l_start = asked.start;
        lock->l_len = asked.length;
        lock->l_pid = asked.pid;
    }
    return 0;
}

int lockf(int fd, int what, off_t size)
{
    struct flock lock = {.l_type = F_WRLCK, .l_whence = SEEK_CUR, .l_len = size};
    switch (what) {
    case F_ULOCK:
        lock.l_type = F_UNLCK;
        return lock_range(fd, HOST_LOCK_PROCESS, HOST_LOCK_TRY, &lock);
    case F_LOCK:
        return lock_range(fd, HOST_LOCK_PROCESS, HOST_LOCK_WAIT, &lock);
    case F_TLOCK:
        return lock_range(fd, HOST_LOCK_PROCESS, HOST_LOCK_TRY, &lock);
    case F_TEST:
        lock.l_type = F_RDLCK;
        if (lock_range(fd, HOST_LOCK_PROCESS, HOST_LOCK_TEST, &lock) != 0)
            return -1;
        return lock.l_type == F_UNLCK ? 0 : fail(EACCES);
    default:
        return fail(EINVAL);
    }
}

int faasm_copy_descriptor(int fd, int least, int exact);
int plain_fcntl(int fd, int what, ...) __asm__("fcntl");

int fcntl(int fd, int what, ...)
{
    va_list arguments;
    va_start(arguments, what);
    // The list is a null pointer if the caller passes no further argument.
    void *argument = arguments != NULL ? va_arg(arguments, void *) : NULL;
    va_end(arguments);
    switch (what) {
    case F_DUPFD:
    case F_DUPFD_CLOEXEC:
        return faasm_copy_descriptor(fd, (int)(intptr_t)argument, -1);
    case F_GETLK:
        return lock_range(fd, HOST_LOCK_PROCESS, HOST_LOCK_TEST, argument);
    case F_SETLK:
        return lock_range(fd, HOST_LOCK_PROCESS, HOST_LOCK_TRY, argument);
    case F_SETLKW:
        return lock_range(fd, HOST_LOCK_PROCESS, HOST_LOCK_WAIT, argument);
    case F_OFD_GETLK:
        return lock_range(fd, HOST_LOCK_OPEN_FILE, HOST_LOCK_TEST, argument);
    case F_OFD_SETLK:
        return lock_range(fd, HOST_LOCK_OPEN_FILE, HOST_LOCK_TRY, argument);
    case F_OFD_SETLKW:
        return lock_range(fd, HOST_LOCK_OPEN_FILE, HOST_LOCK_WAIT, argument);
    default:
        return plain_fcntl(fd, what, argument);
    }
}

__attribute__((weak)) int flock(int fd, int what)
{
    int kind = what & ~LOCK_NB;
    if (kind != LOCK_SH && kind != LOCK_EX && kind != LOCK_UN)
        return fail(EINVAL);
    struct host_lock asked = {.type = kind == LOCK_SH ? F_RDLCK : kind == LOCK_EX ? F_WRLCK : F_UNLCK};
    int error = request_lock(fd, HOST_LOCK_FLOCK, what & LOCK_NB ? HOST_LOCK_TRY : HOST_LOCK_WAIT, &asked);
    return error == 0 ? 0 : fail(error);
}
