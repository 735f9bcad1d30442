// fopen. As in glibc, a stream that only appends starts at the end of the file, so ftell gives the size.
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "errors.h"

FILE *fopen(const char *__restrict path, const char *__restrict mode)
{
    if (*mode != 'r' && *mode != 'w' && *mode != 'a') {
        errno = EINVAL;
        return NULL;
    }
    int flags = *mode == 'r' ? 0 : O_CREAT | (*mode == 'w' ? O_TRUNC : O_APPEND);
    // A comma starts glibc's name of a character set.
    const size_t length = strcspn(mode, ",");
    flags |= memchr(mode, '+', length) != NULL ? O_RDWR : *mode == 'r' ? O_RDONLY : O_WRONLY;
    flags |= memchr(mode, 'x', length) != NULL ? O_EXCL : 0;
    flags |= memchr(mode, 'e', length) != NULL ? O_CLOEXEC : 0;
    const int fd = open(path, flags, 0666);
    if (fd < 0)
        return NULL;
    const int saved_errno = errno;
    // Devices and pipes have no position.
    if (*mode == 'a' && (flags & O_ACCMODE) == O_WRONLY)
        (lseek)(fd, 0, SEEK_END);
    FILE *const stream = fdopen(fd, mode);
    const int error = stream != NULL ? saved_errno : errno;
    if (stream == NULL)
        close(fd);
    errno = error;
    return stream;
}
