// Errors and options of TCP and UDP sockets. Every destination is a loopback port that this program has bound.
// cc: -pthread
// run: --net '127.0.0.1:*'
#include "report.h"

#include <arpa/inet.h>
#include <netinet/tcp.h>
#include <pthread.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <unistd.h>

static char buffer[100];

static int bind_loopback(int type, struct sockaddr_in *address)
{
    const int fd = socket(AF_INET, type, 0);
    *address = (struct sockaddr_in){.sin_family = AF_INET, .sin_addr = {htonl(INADDR_LOOPBACK)}};
    bind(fd, (struct sockaddr *)address, sizeof *address);
    getsockname(fd, (struct sockaddr *)address, &(socklen_t){sizeof *address});
    return fd;
}

static int connect_to(int fd, const struct sockaddr_in *address)
{
    return connect(fd, (const struct sockaddr *)address, sizeof *address);
}

static int option(int fd, int level, int name)
{
    int value;
    return getsockopt(fd, level, name, &value, &(socklen_t){sizeof value}) == 0 ? value : -1;
}

static int set_and_get(int fd, int level, int name, int value)
{
    return setsockopt(fd, level, name, &value, sizeof value) == 0 ? option(fd, level, name) : -1;
}

static int unread(int fd)
{
    int count = -1;
    return ioctl(fd, FIONREAD, &count) == 0 ? count : -1;
}

static void failed_connect(void)
{
    struct sockaddr_in closed, peer;
    bind_loopback(SOCK_STREAM, &closed);
    const int fd = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0);
    report_poll("unconnected", fd, POLLIN | POLLOUT, 0);
    REPORT(connect_to(fd, &closed));
    report_poll("connect fails", fd, POLLOUT, LONG_WAIT_MS);
    printf("SO_ERROR: %s\n", error_name(option(fd, SOL_SOCKET, SO_ERROR)));
    printf("SO_ERROR again: %s\n", error_name(option(fd, SOL_SOCKET, SO_ERROR)));
    report_poll("after SO_ERROR", fd, POLLOUT, 0);
    REPORT(getpeername(fd, (struct sockaddr *)&peer, &(socklen_t){sizeof peer}));
}

// A TCP socket that connects to its own port receives what it sends, so this needs no server.
static void connection(void)
{
    struct sockaddr_in address;
    const int fd = bind_loopback(SOCK_STREAM, &address);
    REPORT(connect_to(fd, &address));
    REPORT(connect_to(fd, &address));
    REPORT(set_and_get(fd, IPPROTO_TCP, TCP_NODELAY, 1));
    REPORT(set_and_get(fd, IPPROTO_TCP, TCP_USER_TIMEOUT, 30000));
    REPORT(set_and_get(fd, IPPROTO_TCP, TCP_KEEPIDLE, 15));
    REPORT(set_and_get(fd, IPPROTO_TCP, TCP_CORK, 0));
    REPORT(option(fd, SOL_SOCKET, SO_ACCEPTCONN));
    REPORT(option(fd, SOL_SOCKET, SO_TYPE) == SOCK_STREAM);
    REPORT(option(fd, SOL_SOCKET, 9999));
    REPORT(option(999, SOL_SOCKET, 9999));
    REPORT(setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &(struct timeval){0, 1000000}, sizeof(struct timeval)));
    struct iovec parts[] = {{"one", 3}, {"two", 3}};
    REPORT(sendmsg(fd, &(struct msghdr){.msg_iov = parts, .msg_iovlen = 2}, MSG_NOSIGNAL));
    report_poll("data", fd, POLLIN | POLLRDHUP, LONG_WAIT_MS);
    REPORT(unread(fd));
    REPORT(shutdown(fd, SHUT_WR));
    report_poll("both directions are shut down", fd, POLLRDHUP, LONG_WAIT_MS);
    REPORT(recv(fd, buffer, sizeof buffer, MSG_WAITALL));
}

static void *send_later(void *fd)
{
    pause_briefly();
    send(*(int *)fd, "x", 1, 0);
    return NULL;
}

static void datagrams(void)
{
    // A connected socket holds its port, but rejects datagrams from other senders.
    struct sockaddr_in address;
    const int holder = bind_loopback(SOCK_DGRAM, &address);
    connect_to(holder, &address);
    int fd = socket(AF_INET, SOCK_DGRAM, 0);
    connect_to(fd, &address);
    const struct timeval timeout = {LONG_WAIT_MS / 1000, 0};
    setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof timeout);
    pthread_t thread;
    pthread_create(&thread, NULL, send_later, &fd);
    REPORT(recv(fd, buffer, sizeof buffer, 0));
    pthread_join(thread, NULL);
    pthread_create(&thread, NULL, send_later, &fd);
    report_poll("port unreachable", fd, POLLIN, LONG_WAIT_MS);
    pthread_join(thread, NULL);
    REPORT(send(fd, "x", 1, 0));
    report_poll("after the error", fd, POLLIN, 5);

    struct iovec part = {buffer, 10};
    struct mmsghdr messages[2] = {{.msg_hdr = {.msg_iov = &part, .msg_iovlen = 1}}};
    messages[1] = messages[0];
    REPORT(sendmmsg(holder, messages, 2, 0));
    REPORT(recv(holder, buffer, 1, MSG_PEEK | MSG_TRUNC));
    REPORT(unread(holder));
    REPORT(recvmmsg(holder, messages, 2, 0, NULL));
    REPORT(messages[1].msg_len);
}

// Only a stream socket could listen, so other descriptors are rejected for what they are.
static void unsuitable_listeners(void)
{
    int ends[2];
    REPORT(pipe(ends));
    const int datagram = socket(AF_INET, SOCK_DGRAM, 0);
    REPORT(listen(ends[0], 1));
    REPORT(accept(ends[0], NULL, NULL));
    REPORT(listen(datagram, 1));
    REPORT(accept4(datagram, NULL, NULL, 0));
    close(datagram);
    REPORT(listen(datagram, 1));
    REPORT(accept(datagram, NULL, NULL));
}

int main(void)
{
    failed_connect();
    connection();
    datagrams();
    unsuitable_listeners();
}
