// Sockets, client side: those of the host, to where the function may connect.
#define _GNU_SOURCE
#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <string.h>
#include <sys/time.h>
#include <unistd.h>

#include "../interrupts.h"
#include "network.h"

// Some libcs have these, and fail.
#define WEAK __attribute__((weak))

static int result(int64_t done)
{
    if (done >= 0)
        return (int)done;
    errno = (int)-done;
    return -1;
}

static int refuse(int error) { return result(-error); }

// The host's form of an address; 0, or -1 with errno.
static int take_address(const struct sockaddr *from, socklen_t length, struct host_address *into)
{
    memset(into, 0, sizeof *into);
    if (from == NULL || length < sizeof(sa_family_t))
        return refuse(EINVAL);
    if (from->sa_family == AF_UNSPEC)
        return 0;
    if (from->sa_family == AF_INET) {
        const struct sockaddr_in *in = (const struct sockaddr_in *)from;
        if (length < offsetof(struct sockaddr_in, sin_addr) + sizeof in->sin_addr)
            return refuse(EINVAL);
        memcpy(into->address, &in->sin_addr, sizeof in->sin_addr);
        into->port = ntohs(in->sin_port);
        into->version = 4;
        return 0;
    }
    const struct sockaddr_in6 *in = (const struct sockaddr_in6 *)from;
    if (from->sa_family != AF_INET6)
        return refuse(EAFNOSUPPORT);
    if (length < offsetof(struct sockaddr_in6, sin6_addr) + sizeof in->sin6_addr)
        return refuse(EINVAL);
    memcpy(into->address, &in->sin6_addr, sizeof in->sin6_addr);
    into->port = ntohs(in->sin6_port);
    into->scope = length >= sizeof *in ? in->sin6_scope_id : 0;
    into->version = 6;
    return 0;
}

void faasm_show_address(const struct host_address *from, struct sockaddr *into, socklen_t *length)
{
    union {
        struct sockaddr_in v4;
        struct sockaddr_in6 v6;
    } whole;
    if (into == NULL || length == NULL)
        return;
    memset(&whole, 0, sizeof whole);
    socklen_t size = 0;
    if (from->version == 4) {
        size = sizeof whole.v4;
        whole.v4.sin_family = AF_INET;
        whole.v4.sin_port = htons(from->port);
        memcpy(&whole.v4.sin_addr, from->address, sizeof whole.v4.sin_addr);
    } else if (from->version == 6) {
        size = sizeof whole.v6;
        whole.v6.sin6_family = AF_INET6;
        whole.v6.sin6_port = htons(from->port);
        whole.v6.sin6_scope_id = from->scope;
        memcpy(&whole.v6.sin6_addr, from->address, sizeof whole.v6.sin6_addr);
    }
    memcpy(into, &whole, *length < size ? *length : size);
    *length = size;
}

int socket(int family, int type, int protocol)
{
    const int kind = type & ~(SOCK_NONBLOCK | SOCK_CLOEXEC);
    const int usual = kind == SOCK_STREAM ? IPPROTO_TCP : kind == SOCK_DGRAM ? IPPROTO_UDP : 0;
    if (family != AF_INET && family != AF_INET6)
        return refuse(EAFNOSUPPORT);
    if (usual == 0 || (protocol != 0 && protocol != usual))
        return refuse(EPROTONOSUPPORT);
    const int fd = result(host_socket(family == AF_INET ? 4 : 6, usual));
    if (fd >= 0 && (type & SOCK_NONBLOCK) != 0)
        host_socket_set(fd, HOST_NONBLOCKING, 1);
    return fd;
}

// The socket types, in the order of the host's numbers for them.
static const int socket_types[] = {SOCK_STREAM, SOCK_DGRAM, SOCK_SEQPACKET};
enum { SOCKET_TYPE_COUNT = sizeof socket_types / sizeof *socket_types };

int socketpair(int family, int type, int protocol, int ends[2])
{
    if (family != AF_UNIX)
        return refuse(family == AF_INET || family == AF_INET6 ? EOPNOTSUPP : EAFNOSUPPORT);
    if (protocol != 0 && protocol != PF_UNIX)
        return refuse(EPROTONOSUPPORT);
    int index = 0;
    while (index < SOCKET_TYPE_COUNT && socket_types[index] != (type & ~(SOCK_NONBLOCK | SOCK_CLOEXEC)))
        ++index;
    if (result(host_socket_pair(index, ends)) != 0)
        return -1;
    for (int end = 0; end < 2 && (type & SOCK_NONBLOCK) != 0; ++end)
        host_socket_set(ends[end], HOST_NONBLOCKING, 1);
    return 0;
}

int connect(int fd, const struct sockaddr *address, socklen_t length)
{
    struct host_address to;
    if (take_address(address, length, &to) != 0)
        return -1;
    return result(FAASM_BLOCKING(fd, HOST_SEND_TIMEOUT, host_connect(fd, &to)));
}

int bind(int fd, const struct sockaddr *address, socklen_t length)
{
    struct host_address at;
    return take_address(address, length, &at) != 0 ? -1 : result(host_bind(fd, &at));
}

// Functions are clients. A descriptor that could not be a server on Linux either gets the same error as there.
static int reject_server(int fd)
{
    const int type = result(host_socket_get(fd, HOST_TYPE));
    if (type < 0)
        return -1;
    return refuse(socket_types[type] == SOCK_DGRAM ? EOPNOTSUPP : EPERM);
}

int listen(int fd, int most)
{
    (void)most;
    return reject_server(fd);
}

WEAK int accept(int fd, struct sockaddr *__restrict address, socklen_t *__restrict length)
{
    (void)address, (void)length;
    return reject_server(fd);
}

WEAK int accept4(int fd, struct sockaddr *__restrict address, socklen_t *__restrict length,
                 int flags)
{
    (void)address, (void)length, (void)flags;
    return reject_server(fd);
}

WEAK int shutdown(int fd, int how) { return result(host_shutdown(fd, how)); }

static int address_of(int fd, int of_peer, struct sockaddr *address, socklen_t *length)
{
    struct host_address found;
    const int32_t done = host_socket_address(fd, of_peer, &found);
    if (done != 0)
        return result(done);
    if (found.version != 0) {
        faasm_show_address(&found, address, length);
    } else if (address != NULL && length != NULL) {
        // An end of a socket pair has only a family.
        const sa_family_t family = AF_UNIX;
        memcpy(address, &family, *length < sizeof family ? *length : sizeof family);
        *length = sizeof family;
    }
    return 0;
}

int getsockname(int fd, struct sockaddr *__restrict address, socklen_t *__restrict length)
{
    return address_of(fd, 0, address, length);
}

int getpeername(int fd, struct sockaddr *__restrict address, socklen_t *__restrict length)
{
    return address_of(fd, 1, address, length);
}

ssize_t sendmsg(int fd, const struct msghdr *message, int flags)
{
    // MSG_MORE is only a hint for TCP, but UDP would have to join the datagrams.
    if ((flags & MSG_OOB) != 0 || (message->msg_control != NULL && message->msg_controllen > 0) ||
        ((flags & MSG_MORE) != 0 && host_socket_get(fd, HOST_PROTOCOL) == IPPROTO_UDP))
        return refuse(EOPNOTSUPP);
    struct host_address to;
    const int has_address = message->msg_name != NULL && message->msg_namelen > 0;
    if (has_address && take_address(message->msg_name, message->msg_namelen, &to) != 0)
        return -1;
    const int32_t sent = FAASM_BLOCKING(
        fd, HOST_SEND_TIMEOUT,
        host_send(fd, message->msg_iov, (size_t)message->msg_iovlen, flags, has_address ? &to : NULL));
    if (sent == -EPIPE && (flags & MSG_NOSIGNAL) == 0 && host_socket_get(fd, HOST_TYPE) == 0)
        faasm_broken_pipe();
    return result(sent);
}

ssize_t recvmsg(int fd, struct msghdr *message, int flags)
{
    // This is Linux's error if no urgent data is pending.
    if ((flags & MSG_OOB) != 0)
        return refuse(EINVAL);
    struct host_address from = {0};
    const int32_t length =
        FAASM_BLOCKING(fd, HOST_RECEIVE_TIMEOUT,
                       host_receive(fd, message->msg_iov, (size_t)message->msg_iovlen, flags, &from));
    if (length < 0)
        return result(length);
    faasm_show_address(&from, message->msg_name, &message->msg_namelen);
    message->msg_controllen = 0;
    message->msg_flags = from.is_cut != 0 ? MSG_TRUNC : 0;
    return length;
}

int sendmmsg(int fd, struct mmsghdr *messages, unsigned count, unsigned flags)
{
    unsigned done = 0;
    for (; done < count; ++done) {
        const ssize_t sent = sendmsg(fd, &messages[done].msg_hdr, (int)flags);
        if (sent < 0)
            return done > 0 ? (int)done : -1;
        messages[done].msg_len = (unsigned)sent;
    }
    return (int)done;
}

// As on Linux, the timeout is checked only after each message.
int recvmmsg(int fd, struct mmsghdr *messages, unsigned count, unsigned flags,
             struct timespec *timeout)
{
    const int64_t started = timeout != NULL ? faasm_monotonic_ns() : 0;
    unsigned done = 0;
    while (done < count) {
        const ssize_t received = recvmsg(fd, &messages[done].msg_hdr, (int)flags);
        if (received < 0)
            return done > 0 ? (int)done : -1;
        messages[done++].msg_len = (unsigned)received;
        if ((flags & MSG_WAITFORONE) != 0)
            flags |= MSG_DONTWAIT;
        if (timeout != NULL &&
            (faasm_monotonic_ns() - started - timeout->tv_nsec) / 1e9 >= (double)timeout->tv_sec)
            break;
    }
    return (int)done;
}

struct cmsghdr *faasm_next_control_message(const struct msghdr *message,
                                           const struct cmsghdr *header)
{
    char *const start = message->msg_control;
    const size_t remaining = message->msg_controllen - (size_t)((const char *)header - start);
    if (header->cmsg_len < sizeof *header || header->cmsg_len > remaining ||
        CMSG_ALIGN(header->cmsg_len) + sizeof *header > remaining)
        return NULL;
    return (struct cmsghdr *)((char *)header + CMSG_ALIGN(header->cmsg_len));
}

// Urgent data is never delivered, so no socket is at its mark.
int sockatmark(int fd) { return result(host_socket_get(fd, HOST_TYPE)) < 0 ? -1 : 0; }

ssize_t sendto(int fd, const void *data, size_t size, int flags, const struct sockaddr *address,
               socklen_t length)
{
    struct iovec part = {(void *)data, size};
    const struct msghdr message = {
        .msg_name = (void *)address, .msg_namelen = length, .msg_iov = &part, .msg_iovlen = 1};
    return sendmsg(fd, &message, flags);
}

ssize_t recvfrom(int fd, void *__restrict data, size_t size, int flags,
                 struct sockaddr *__restrict address, socklen_t *__restrict length)
{
    struct iovec part = {data, size};
    struct msghdr message = {.msg_iov = &part, .msg_iovlen = 1};
    const int wants_address = address != NULL && length != NULL;
    if (wants_address)
        message.msg_name = address, message.msg_namelen = *length;
    const ssize_t received = recvmsg(fd, &message, flags);
    if (received >= 0 && wants_address)
        *length = message.msg_namelen;
    return received;
}

WEAK ssize_t send(int fd, const void *data, size_t size, int flags)
{
    return sendto(fd, data, size, flags, NULL, 0);
}

WEAK ssize_t recv(int fd, void *data, size_t size, int flags)
{
    return recvfrom(fd, data, size, flags, NULL, NULL);
}

// The host's number of an option; 0 if there is none.
static int option_of(int level, int option)
{
    static const int known[][3] = {
        {SOL_SOCKET, SO_ERROR, HOST_ERROR},
        {SOL_SOCKET, SO_PROTOCOL, HOST_PROTOCOL},
        {SOL_SOCKET, SO_RCVTIMEO, HOST_RECEIVE_TIMEOUT},
        {SOL_SOCKET, SO_SNDTIMEO, HOST_SEND_TIMEOUT},
        {SOL_SOCKET, SO_REUSEADDR, HOST_REUSE_ADDRESS},
        {SOL_SOCKET, SO_KEEPALIVE, HOST_KEEP_ALIVE},
        {SOL_SOCKET, SO_RCVBUF, HOST_RECEIVE_BUFFER},
        {SOL_SOCKET, SO_SNDBUF, HOST_SEND_BUFFER},
        {SOL_SOCKET, SO_BROADCAST, HOST_BROADCAST},
        {IPPROTO_TCP, TCP_NODELAY, HOST_NO_DELAY},
        {IPPROTO_TCP, TCP_KEEPIDLE, HOST_KEEP_IDLE},
        {IPPROTO_TCP, TCP_KEEPINTVL, HOST_KEEP_INTERVAL},
        {IPPROTO_TCP, TCP_KEEPCNT, HOST_KEEP_COUNT},
        {IPPROTO_TCP, TCP_USER_TIMEOUT, HOST_USER_TIMEOUT},
        {IPPROTO_TCP, TCP_QUICKACK, HOST_QUICK_ACK},
        {IPPROTO_TCP, TCP_CORK, HOST_CORK},
        {IPPROTO_IP, IP_TTL, HOST_HOPS},
        {IPPROTO_IPV6, IPV6_UNICAST_HOPS, HOST_HOPS},
        {IPPROTO_IPV6, IPV6_V6ONLY, HOST_ONLY_V6},
    };
    for (size_t at = 0; at < sizeof known / sizeof *known; ++at)
        if (known[at][0] == level && known[at][1] == option)
            return known[at][2];
    return 0;
}

static int is_timeout(int option)
{
    return option == HOST_RECEIVE_TIMEOUT || option == HOST_SEND_TIMEOUT;
}

static int give(const void *value, size_t size, void *into, socklen_t *length)
{
    memcpy(into, value, *length < size ? *length : size);
    if (*length > size)
        *length = (socklen_t)size;
    return 0;
}

static int give_int(int value, void *into, socklen_t *length)
{
    return give(&value, sizeof value, into, length);
}

// Reads an option of SOL_SOCKET that follows from the kind of the socket.
static int get_fixed_option(int fd, int option, void *into, socklen_t *length)
{
    const int found = result(host_socket_get(fd, option == SO_TYPE ? HOST_TYPE : HOST_VERSION));
    if (found < 0)
        return -1;
    switch (option) {
    case SO_TYPE: return give_int(socket_types[found], into, length);
    case SO_DOMAIN:
        return give_int(found == 4 ? AF_INET : found == 6 ? AF_INET6 : AF_UNIX, into, length);
    case SO_RCVLOWAT:
    case SO_SNDLOWAT: return give_int(1, into, length);
    case SO_ACCEPTCONN:
    case SO_DEBUG:
    case SO_DONTROUTE:
    case SO_OOBINLINE:
    case SO_REUSEPORT: return give_int(0, into, length);
    case SO_PEERCRED: {
        const struct ucred peer = found == 0 ? (struct ucred){getpid(), geteuid(), getegid()}
                                             : (struct ucred){0, (uid_t)-1, (gid_t)-1};
        return give(&peer, sizeof peer, into, length);
    }
    default: return refuse(ENOPROTOOPT);
    }
}

WEAK int getsockopt(int fd, int level, int option, void *__restrict into,
                    socklen_t *__restrict length)
{
    const int is_linger = level == SOL_SOCKET && option == SO_LINGER;
    const int number = is_linger ? HOST_DROP_AT_CLOSE : option_of(level, option);
    if (number == 0 && level == SOL_SOCKET)
        return get_fixed_option(fd, option, into, length);
    const int64_t found = host_socket_get(fd, number);
    if (found < 0)
        return result(found);
    if (is_linger)
        return give(&(struct linger){found != 0, 0}, sizeof(struct linger), into, length);
    if (is_timeout(number)) {
        const struct timeval time = {found / 1000000, found % 1000000};
        return give(&time, sizeof time, into, length);
    }
    return give_int((int)found, into, length);
}

int setsockopt(int fd, int level, int option, const void *value, socklen_t length)
{
    const int is_linger = level == SOL_SOCKET && option == SO_LINGER;
    const int number = is_linger ? HOST_DROP_AT_CLOSE : option_of(level, option);
    // The host fails with ENOPROTOOPT, after it has checked the descriptor.
    if (number == 0 || number == HOST_ERROR || number == HOST_PROTOCOL)
        return result(host_socket_set(fd, 0, 0));
    if (is_linger) {
        // Closing never waits: what was sent goes on its way, unless the time is 0.
        const struct linger *linger = value;
        if (length < sizeof *linger)
            return refuse(EINVAL);
        const int drops = linger->l_onoff != 0 && linger->l_linger == 0;
        return result(host_socket_set(fd, number, drops));
    }
    if (is_timeout(number)) {
        const struct timeval *time = value;
        if (length < sizeof *time)
            return refuse(EINVAL);
        if (time->tv_usec < 0 || time->tv_usec >= 1000000)
            return refuse(EDOM);
        const int64_t seconds = time->tv_sec < INT32_MAX ? time->tv_sec : INT32_MAX;
        return result(host_socket_set(fd, number, seconds * 1000000 + time->tv_usec));
    }
    if (length < sizeof(int))
        return refuse(EINVAL);
    return result(host_socket_set(fd, number, *(const int *)value));
}
