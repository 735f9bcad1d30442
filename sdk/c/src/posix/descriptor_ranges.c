// Linux's functions for ranges of descriptors and ranges of files.
#define _GNU_SOURCE
#include <unistd.h>

#include "errors.h"

// The size of the node's descriptor table.
#define MAX_DESCRIPTORS 1024
// The descriptor through which the libc reaches all files.
#define ROOT_FD 3
#define COPY_BUFFER_SIZE 8192

void closefrom(int lowest)
{
    const int saved_errno = errno;
    for (int fd = lowest > 0 ? lowest : 0; fd < MAX_DESCRIPTORS; fd++)
        if (fd != ROOT_FD)
            close(fd);
    errno = saved_errno;
}

ssize_t copy_file_range(int from, off_t *from_offset, int to, off_t *to_offset, size_t length, unsigned flags)
{
    if (flags != 0)
        return fail_with(EINVAL);
    const off_t source = from_offset != NULL ? *from_offset : lseek(from, 0, SEEK_CUR);
    const off_t target = to_offset != NULL ? *to_offset : lseek(to, 0, SEEK_CUR);
    if (source < 0 || target < 0)
        return errno == EBADF ? -1 : fail_with(EINVAL);
    char buffer[COPY_BUFFER_SIZE];
    size_t copied = 0;
    ssize_t count = 0;
    for (length = length < __LONG_MAX__ ? length : __LONG_MAX__; copied < length; copied += (size_t)count) {
        count = pread(from, buffer, length - copied < sizeof buffer ? length - copied : sizeof buffer, source + copied);
        if (count <= 0 || (count = pwrite(to, buffer, (size_t)count, target + copied)) <= 0)
            break;
    }
    if (count < 0 && copied == 0)
        return -1;
    if (from_offset != NULL)
        *from_offset += copied;
    else if (lseek(from, source + copied, SEEK_SET) < 0)
        return -1;
    if (to_offset != NULL)
        *to_offset += copied;
    else if (lseek(to, target + copied, SEEK_SET) < 0)
        return -1;
    return (ssize_t)copied;
}
