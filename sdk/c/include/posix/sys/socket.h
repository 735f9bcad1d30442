// Sockets, client side: they connect to where `faasm upload --net` allows it. listen and accept fail with EPERM.
#ifndef FAASM_POSIX_SYS_SOCKET_H
#define FAASM_POSIX_SYS_SOCKET_H

#include_next <sys/socket.h>

#ifndef SOL_SOCKET
#define SOL_SOCKET 0x7fffffff
#endif
#ifndef SO_REUSEADDR
#define SO_REUSEADDR 2
#endif
#ifndef SO_ERROR
#define SO_ERROR 4
#endif
#ifndef SO_SNDBUF
#define SO_SNDBUF 7
#define SO_RCVBUF 8
#endif
#ifndef SO_KEEPALIVE
#define SO_KEEPALIVE 9
#endif
#ifndef SOMAXCONN
#define SOMAXCONN 128
#endif
#ifndef SO_LINGER
#define SO_BROADCAST 6
#define SO_LINGER 13
#define SO_REUSEPORT 15
#endif
#ifndef SO_DOMAIN
#define SO_PROTOCOL 38
#define SO_DOMAIN 39
#endif
#ifndef SO_RCVTIMEO
#define SO_RCVTIMEO 66
#define SO_SNDTIMEO 67
#endif
#ifndef SO_ACCEPTCONN
#define SO_ACCEPTCONN 30
#endif
#define SO_DEBUG 1
#define SO_DONTROUTE 5
#define SO_OOBINLINE 10
#define SO_PEERCRED 17
#define SO_RCVLOWAT 18
#define SO_SNDLOWAT 19
#ifndef SOL_IP
#define SOL_IP 0
#define SOL_IPV6 41
#endif
#ifndef MSG_NOSIGNAL
#define MSG_DONTWAIT 0x0040
#define MSG_NOSIGNAL 0x4000
#endif
// Some libcs name what they lack, or what is MSG_PEEK too.
#undef MSG_TRUNC
#define MSG_TRUNC 0x0020
#ifndef MSG_CTRUNC
#define MSG_CTRUNC 0x0008
#endif
#define MSG_DONTROUTE 0x0004
#define MSG_OOB 0x0010
#define MSG_EOR 0x0080
#define MSG_MORE 0x8000
#define MSG_WAITFORONE 0x10000
#define MSG_CMSG_CLOEXEC 0x40000000
#ifndef PF_UNSPEC
#define PF_UNSPEC AF_UNSPEC
#endif
#ifndef PF_INET
#define PF_INET AF_INET
#define PF_INET6 AF_INET6
#endif
#ifndef PF_UNIX
#define PF_UNIX AF_UNIX
#endif
#ifndef AF_LOCAL
#define AF_LOCAL AF_UNIX
#define PF_LOCAL AF_UNIX
#endif
#ifndef SOCK_RAW
#define SOCK_RAW 3
#endif
#define SOCK_SEQPACKET 7

// Control messages can be built and parsed, but sendmsg rejects them and recvmsg returns none.
struct cmsghdr {
    socklen_t cmsg_len;
    int cmsg_level;
    int cmsg_type;
};
#define SCM_RIGHTS 1
#define CMSG_ALIGN(size) (((size) + sizeof(size_t) - 1) & ~(sizeof(size_t) - 1))
#define CMSG_LEN(size) (sizeof(struct cmsghdr) + (size))
#define CMSG_SPACE(size) CMSG_LEN(CMSG_ALIGN(size))
#define CMSG_DATA(header) ((unsigned char *)((struct cmsghdr *)(header) + 1))
#define CMSG_FIRSTHDR(message) \
    ((struct cmsghdr *)((message)->msg_controllen >= CMSG_LEN(0) ? (message)->msg_control : 0))
#define CMSG_NXTHDR(message, header) faasm_next_control_message(message, header)

#ifdef __cplusplus
extern "C" {
#endif

struct cmsghdr *faasm_next_control_message(const struct msghdr *message,
                                           const struct cmsghdr *header);
int sockatmark(int fd);
int socket(int family, int type, int protocol);
int socketpair(int family, int type, int protocol, int ends[2]);
int connect(int fd, const struct sockaddr *address, socklen_t length);
int bind(int fd, const struct sockaddr *address, socklen_t length);
int listen(int fd, int most);
int getsockname(int fd, struct sockaddr *__restrict address, socklen_t *__restrict length);
int getpeername(int fd, struct sockaddr *__restrict address, socklen_t *__restrict length);
int setsockopt(int fd, int level, int option, const void *value, socklen_t length);
ssize_t sendto(int fd, const void *data, size_t size, int flags, const struct sockaddr *address,
               socklen_t length);
ssize_t recvfrom(int fd, void *__restrict data, size_t size, int flags,
                 struct sockaddr *__restrict address, socklen_t *__restrict length);
ssize_t sendmsg(int fd, const struct msghdr *message, int flags);
ssize_t recvmsg(int fd, struct msghdr *message, int flags);

#ifdef __cplusplus
}
#endif

#endif
