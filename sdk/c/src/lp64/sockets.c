// The buffers of sendmsg and recvmsg.
#include "../posix/network.h"
#include "buffers.h"

FAASM_IMPORT("socket_send")
int32_t host_send_narrow(int fd, const struct host_buffer *, size_t count, int flags, const struct host_address *to);
FAASM_IMPORT("socket_receive")
int32_t host_receive_narrow(int fd, const struct host_buffer *, size_t count, int flags, struct host_address *from);

int32_t host_send(int fd, const struct iovec *buffers, size_t count, int flags, const struct host_address *to)
{
    struct host_buffer narrow[buffer_capacity(count)];
    const int error = narrow_buffers(buffers, count, narrow);
    return error != 0 ? -error : host_send_narrow(fd, narrow, count, flags, to);
}

int32_t host_receive(int fd, const struct iovec *buffers, size_t count, int flags, struct host_address *from)
{
    struct host_buffer narrow[buffer_capacity(count)];
    const int error = narrow_buffers(buffers, count, narrow);
    return error != 0 ? -error : host_receive_narrow(fd, narrow, count, flags, from);
}
