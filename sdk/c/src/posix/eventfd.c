// Linux's event counters.
#include <errno.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include "../imports.h"

FAASM_IMPORT("event_counter") int32_t host_event_counter(unsigned initial, int is_semaphore);

int eventfd(unsigned initial, int flags)
{
    const int32_t fd = (flags & ~(EFD_SEMAPHORE | EFD_CLOEXEC | EFD_NONBLOCK)) != 0
                           ? -EINVAL
                           : host_event_counter(initial, flags & EFD_SEMAPHORE);
    if (fd < 0) {
        errno = -fd;
        return -1;
    }
    if ((flags & EFD_NONBLOCK) != 0)
        fcntl(fd, F_SETFL, O_NONBLOCK);
    return fd;
}

int eventfd_read(int fd, eventfd_t *value)
{
    return read(fd, value, sizeof *value) == sizeof *value ? 0 : -1;
}

int eventfd_write(int fd, eventfd_t value)
{
    return write(fd, &value, sizeof value) == sizeof value ? 0 : -1;
}
