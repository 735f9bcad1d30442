// This directory is part of the library only with LP64. It converts what programs keep in memory with 8-byte pointers
// and sizes to the host's layouts, in which they have 4. The compiler driver converts the arguments themselves.
#ifndef FAASM_SRC_LP64_BUFFERS_H
#define FAASM_SRC_LP64_BUFFERS_H

#include <errno.h>
#include <faasm/host_types.h>
#include <sys/uio.h>

// The limit of Linux and of the host.
#define MAX_BUFFERS 1024

struct host_buffer {
    uint32_t address, length;
};

// The length of an array for narrow_buffers.
static inline size_t buffer_capacity(size_t count) { return count > 0 && count <= MAX_BUFFERS ? count : 1; }

// Returns an errno.
static inline int narrow_buffers(const struct iovec *buffers, size_t count, struct host_buffer *narrow)
{
    if (count > MAX_BUFFERS)
        return EINVAL;
    if (count > 0 && buffers == NULL)
        return EFAULT;
    for (size_t index = 0; index < count; index++) {
        narrow[index].address = __faasm_address(buffers[index].iov_base);
        narrow[index].length = __faasm_length(buffers[index].iov_len);
    }
    return 0;
}

#endif
