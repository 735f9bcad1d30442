// Prints results by name, because the numbers of errors and events differ between the two platforms.
#define _GNU_SOURCE
#include <errno.h>
#include <poll.h>
#include <stdio.h>
#include <string.h>
#include <time.h>

// The timeout of a wait that is expected to complete.
#define LONG_WAIT_MS 20000

static inline const char *error_name(int error)
{
#define NAME(name) if (error == name) return #name;
    NAME(0) NAME(EAGAIN) NAME(EBADF) NAME(ECONNREFUSED) NAME(ECONNRESET) NAME(EDOM) NAME(EINPROGRESS)
    NAME(EINTR) NAME(EINVAL) NAME(EISCONN) NAME(EMSGSIZE) NAME(ENOPROTOOPT) NAME(ENOTCONN) NAME(ENOTSOCK)
    NAME(EOPNOTSUPP) NAME(EPIPE) NAME(ERANGE) NAME(ESPIPE)
#undef NAME
    return strerror(error);
}

static inline void report(const char *what, long result)
{
    if (result < 0)
        printf("%s: %s\n", what, error_name(errno));
    else
        printf("%s: %ld\n", what, result);
}

#define REPORT(call) report(#call, (long)(call))

static inline void report_poll(const char *what, int fd, short events, int timeout_ms)
{
    struct pollfd entry = {fd, events, -1};
    printf("poll, %s: %d", what, poll(&entry, 1, timeout_ms));
#define EVENT(name) printf("%s", (entry.revents & name) != 0 ? " " #name : "");
    EVENT(POLLIN) EVENT(POLLOUT) EVENT(POLLPRI) EVENT(POLLRDHUP) EVENT(POLLERR) EVENT(POLLHUP) EVENT(POLLNVAL)
#undef EVENT
    printf("\n");
}

// Gives another thread time to block. The output is the same if it does not.
static inline void pause_briefly(void) { nanosleep(&(struct timespec){0, 20000000}, NULL); }
