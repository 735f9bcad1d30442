// socketpair and eventfd, in a program without threads.
#include "report.h"

#include <fcntl.h>
#include <signal.h>
#include <sys/eventfd.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/time.h>
#include <sys/un.h>
#include <unistd.h>

#define ALL_EVENTS (POLLIN | POLLOUT | POLLRDHUP)

static char buffer[1 << 20];
static int ends[2];
static volatile sig_atomic_t broken_pipes;

static int unread(int fd)
{
    int count = -1;
    return ioctl(fd, FIONREAD, &count) == 0 ? count : -1;
}

static int option(int fd, int name)
{
    int value;
    return getsockopt(fd, SOL_SOCKET, name, &value, &(socklen_t){sizeof value}) == 0 ? value : -1;
}

static void count_broken_pipe(int number) { broken_pipes += number == SIGPIPE; }

static void stream(void)
{
    REPORT(socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, ends));
    report_poll("new pair", ends[0], ALL_EVENTS, 0);
    REPORT(recv(ends[0], buffer, 1, MSG_DONTWAIT));
    REPORT(write(ends[1], "abc", 3));
    REPORT(send(ends[1], "defg", 4, 0));
    REPORT(unread(ends[0]));
    REPORT(recv(ends[0], buffer, 2, MSG_PEEK));
    REPORT(recv(ends[0], buffer, 5, MSG_WAITALL));
    const struct timeval timeout = {0, 10000};
    REPORT(setsockopt(ends[0], SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof timeout));
    REPORT(recv(ends[0], buffer + 5, 9, MSG_WAITALL));
    printf("received: %.7s\n", buffer);
    REPORT(read(ends[0], buffer, 1));
    REPORT(send(ends[1], buffer, 100000, 0));
    REPORT(read(ends[0], buffer, sizeof buffer));

    REPORT(shutdown(ends[1], SHUT_WR));
    report_poll("peer has shut down", ends[0], ALL_EVENTS, 0);
    report_poll("only a hang-up", ends[0], 0, 5);
    REPORT(read(ends[0], buffer, 1));
    signal(SIGPIPE, count_broken_pipe);
    REPORT(send(ends[1], "x", 1, MSG_NOSIGNAL));
    REPORT(broken_pipes);
    REPORT(send(ends[1], "x", 1, 0));
    REPORT(write(ends[1], "x", 1));
    REPORT(broken_pipes);
    REPORT(write(ends[0], "unread", 6));
    close(ends[1]);
    report_poll("peer closed with unread data", ends[0], ALL_EVENTS, 0);
    REPORT(read(ends[0], buffer, 1));
    report_poll("after the error", ends[0], 0, 0);
    close(ends[0]);
}

static void full_buffer(void)
{
    socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, ends);
    REPORT((fcntl(ends[1], F_GETFL) & O_NONBLOCK) != 0);
    REPORT(setsockopt(ends[0], SOL_SOCKET, SO_SNDBUF, &(int){8192}, sizeof(int)));
    REPORT(option(ends[0], SO_SNDBUF));
    const ssize_t sent = write(ends[0], buffer, sizeof buffer);
    REPORT(sent > 0 && sent < 65536 && unread(ends[1]) == sent);
    REPORT(write(ends[0], "x", 1));
    report_poll("full", ends[0], POLLOUT, 5);
    REPORT(ioctl(ends[0], FIONBIO, &(int){0}));
    REPORT((fcntl(ends[0], F_GETFL) & O_NONBLOCK) != 0);
    const struct timeval timeout = {0, 10000};
    setsockopt(ends[0], SOL_SOCKET, SO_SNDTIMEO, &timeout, sizeof timeout);
    REPORT(write(ends[0], "x", 1));
    REPORT(read(ends[1], buffer, sizeof buffer) == sent);
    report_poll("drained", ends[0], POLLOUT, 0);
    close(ends[0]), close(ends[1]);
}

static void messages(int type)
{
    REPORT(socketpair(AF_UNIX, type, 0, ends));
    REPORT(option(ends[0], SO_TYPE) == type && option(ends[0], SO_DOMAIN) == AF_UNIX);
    struct iovec parts[] = {{"head", 4}, {NULL, 0}, {"tail", 4}};
    REPORT(sendmsg(ends[1], &(struct msghdr){.msg_iov = parts, .msg_iovlen = 3}, 0));
    REPORT(send(ends[1], "", 0, 0));
    REPORT(send(ends[1], buffer, 100000, 0));
    REPORT(recv(ends[0], NULL, 0, MSG_PEEK | MSG_TRUNC));
    struct iovec into[] = {{buffer, 2}, {buffer + 2, 3}};
    struct msghdr message = {.msg_iov = into, .msg_iovlen = 2};
    REPORT(recvmsg(ends[0], &message, 0));
    printf("received: %.5s, truncated: %d\n", buffer, (message.msg_flags & MSG_TRUNC) != 0);
    REPORT(CMSG_FIRSTHDR(&message) == NULL);
    REPORT(read(ends[0], buffer, 9));
    REPORT(unread(ends[0]));
    REPORT(read(ends[0], buffer, sizeof buffer));
    setsockopt(ends[1], SOL_SOCKET, SO_SNDBUF, &(int){8192}, sizeof(int));
    REPORT(send(ends[1], buffer, 100000, 0));
    close(ends[1]);
    report_poll("peer closed", ends[0], ALL_EVENTS, 0);
    REPORT(recv(ends[0], buffer, 1, MSG_DONTWAIT));
    REPORT(send(ends[0], "x", 1, MSG_NOSIGNAL));
    close(ends[0]);
}

static void descriptors(void)
{
    REPORT(socketpair(AF_INET, SOCK_STREAM, 0, ends));
    socketpair(AF_UNIX, SOCK_STREAM, 0, ends);
    struct stat status;
    REPORT(fstat(ends[0], &status) == 0 && S_ISSOCK(status.st_mode));
    REPORT(lseek(ends[0], 0, SEEK_CUR));
    struct sockaddr_un address;
    socklen_t length = sizeof address;
    REPORT(getpeername(ends[0], (struct sockaddr *)&address, &length));
    REPORT(address.sun_family == AF_UNIX && length == sizeof address.sun_family);
    REPORT(sizeof address.sun_path);
    struct ucred peer;
    REPORT(getsockopt(ends[0], SOL_SOCKET, SO_PEERCRED, &peer, &(socklen_t){sizeof peer}));
    REPORT(peer.pid == getpid() && peer.uid == geteuid());

    FILE *writer = fdopen(dup(ends[1]), "w"), *reader = fdopen(ends[0], "r");
    close(ends[1]);
    report_poll("a duplicate is open", ends[0], POLLIN, 0);
    fprintf(writer, "line %d\n", 1);
    fclose(writer);
    printf("stdio: %s", fgets(buffer, 99, reader));
    REPORT(fgetc(reader) == EOF && feof(reader));
    fclose(reader);

    // More pairs than a node allows at once.
    int created = 0;
    for (; created < 3000 && socketpair(AF_UNIX, SOCK_DGRAM, 0, ends) == 0; ++created)
        close(ends[0]), close(ends[1]);
    REPORT(created);
}

static void wake_loop(int number) { send(ends[1], &(char){(char)number}, 1, MSG_DONTWAIT); }

static void self_pipe(void)
{
    socketpair(AF_UNIX, SOCK_STREAM, 0, ends);
    sigaction(SIGALRM, &(struct sigaction){.sa_handler = wake_loop, .sa_flags = SA_RESTART}, NULL);
    const struct itimerval soon = {.it_value = {0, 20000}};
    setitimer(ITIMER_REAL, &soon, NULL);
    while (poll(&(struct pollfd){ends[0], POLLIN, 0}, 1, -1) < 0 && errno == EINTR) {}
    REPORT(recv(ends[0], buffer, 9, 0) == 1 && buffer[0] == SIGALRM);
    setitimer(ITIMER_REAL, &soon, NULL);
    REPORT(recv(ends[0], buffer, 9, 0));
}

static void event_counters(void)
{
    eventfd_t value = 0;
    int fd = eventfd(2, EFD_NONBLOCK | EFD_CLOEXEC);
    REPORT(eventfd_write(fd, 3));
    report_poll("counter", fd, POLLIN | POLLOUT, 0);
    REPORT(read(fd, buffer, 4));
    REPORT(eventfd_read(fd, &value) == 0 ? value : 0);
    REPORT(eventfd_read(fd, &value));
    REPORT(eventfd_write(fd, (eventfd_t)-1));
    REPORT(eventfd_write(fd, (eventfd_t)-2));
    report_poll("full counter", fd, POLLOUT, 0);
    REPORT(recv(fd, buffer, 8, 0));
    fd = eventfd(2, EFD_SEMAPHORE);
    REPORT(eventfd_read(fd, &value) == 0 ? value : 0);
}

int main(void)
{
    stream();
    full_buffer();
    messages(SOCK_DGRAM);
    messages(SOCK_SEQPACKET);
    descriptors();
    self_pipe();
    event_counters();
}
