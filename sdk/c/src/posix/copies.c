// Copies of descriptors, and pipes within the program, which has nobody else to speak to.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <unistd.h>

#include "../imports.h"

int faasm_copy_descriptor(int fd, int least, int exact);

static int result(int32_t told)
{
    if (told >= 0)
        return told;
    errno = -told;
    return -1;
}

// `exact` below 0: the lowest that is free from `least` on.
int faasm_copy_descriptor(int fd, int least, int exact)
{
    if (least < 0)
        return result(-EINVAL);
    return result(host_descriptor_copy(fd, least, exact));
}

int dup(int fd) { return faasm_copy_descriptor(fd, 0, -1); }

int dup2(int fd, int as) { return as < 0 ? result(-EBADF) : faasm_copy_descriptor(fd, 0, as); }

int dup3(int fd, int as, int flags)
{
    return fd == as || (flags & ~O_CLOEXEC) != 0 ? result(-EINVAL) : dup2(fd, as);
}

int pipe(int ends[2]) { return result(host_pipe_make(ends)); }

int pipe2(int ends[2], int flags)
{
    if ((flags & ~(O_CLOEXEC | O_NONBLOCK)) != 0)
        return result(-EINVAL);
    if (pipe(ends) != 0)
        return -1;
    for (int end = 0; end < 2 && (flags & O_NONBLOCK) != 0; ++end)
        fcntl(ends[end], F_SETFL, O_NONBLOCK);
    return 0;
}
