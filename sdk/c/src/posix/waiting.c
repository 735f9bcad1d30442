// poll and select. The libc's versions use WASI's poll_oneoff, which cannot report errors and hang-ups as Linux does.
#define _GNU_SOURCE
#include <errno.h>
#include <poll.h>
#include <string.h>
#include <sys/select.h>
#include <sys/time.h>

#include "../imports.h"
#include "../interrupts.h"

#define WEAK __attribute__((weak))
#define NS_PER_SECOND INT64_C(1000000000)
// Deadlines are nanoseconds on the monotonic clock, or one of these.
#define NO_DEADLINE INT64_MAX
#define IMMEDIATELY 0

// A negative timeout means none. Returns the number of entries with events, or a negated errno.
FAASM_IMPORT("descriptor_poll")
int32_t host_poll(struct pollfd *entries, nfds_t count, int64_t timeout_ns);

static int fail(int error)
{
    errno = error;
    return -1;
}

static int is_valid(const struct timespec *timeout)
{
    return timeout == NULL ||
           (timeout->tv_sec >= 0 && timeout->tv_nsec >= 0 && timeout->tv_nsec < NS_PER_SECOND);
}

static int64_t deadline_after(const struct timespec *timeout)
{
    if (timeout == NULL)
        return NO_DEADLINE;
    if (timeout->tv_sec == 0 && timeout->tv_nsec == 0)
        return IMMEDIATELY;
    // The limit prevents an overflow, and is far beyond the deadline of any call.
    const int64_t seconds = timeout->tv_sec < INT32_MAX ? timeout->tv_sec : INT32_MAX;
    return faasm_monotonic_ns() + seconds * NS_PER_SECOND + timeout->tv_nsec;
}

static int64_t time_until(int64_t deadline)
{
    if (deadline == NO_DEADLINE)
        return -1;
    const int64_t remaining = deadline == IMMEDIATELY ? 0 : deadline - faasm_monotonic_ns();
    return remaining > 0 ? remaining : 0;
}

static int poll_until(struct pollfd *entries, nfds_t count, int64_t deadline)
{
    const int32_t ready =
        FAASM_BLOCKING(-1, FAASM_NO_RESTART, host_poll(entries, count, time_until(deadline)));
    return ready < 0 ? fail(-ready) : ready;
}

WEAK int poll(struct pollfd *entries, nfds_t count, int timeout_ms)
{
    const struct timespec timeout = {timeout_ms / 1000, timeout_ms % 1000 * 1000000};
    return poll_until(entries, count, deadline_after(timeout_ms < 0 ? NULL : &timeout));
}

int ppoll(struct pollfd *entries, nfds_t count, const struct timespec *timeout,
          const sigset_t *mask)
{
    if (!is_valid(timeout))
        return fail(EINVAL);
    sigset_t saved;
    faasm_begin_masked_wait(mask, &saved);
    const int ready = poll_until(entries, count, deadline_after(timeout));
    faasm_end_masked_wait(mask, &saved);
    return ready;
}

// For select's three sets: the event that is requested, and the events that make a descriptor ready.
enum { SET_COUNT = 3 };
static const short requested_by_set[SET_COUNT] = {POLLIN, POLLOUT, POLLPRI};
static const short ready_for_set[SET_COUNT] = {POLLIN | POLLHUP | POLLERR, POLLOUT | POLLERR,
                                               POLLPRI};

static int is_ready(const struct pollfd *entry, int set)
{
    return (entry->events & requested_by_set[set]) != 0 &&
           (entry->revents & ready_for_set[set]) != 0;
}

// Polls until a descriptor is ready for one of its sets. Returns the result of select.
static int poll_for_sets(struct pollfd *entries, nfds_t count, int64_t deadline)
{
    for (;;) {
        const int reported = poll_until(entries, count, deadline);
        if (reported <= 0)
            return reported;
        int total = 0;
        for (struct pollfd *entry = entries; entry < entries + count; ++entry) {
            if ((entry->revents & POLLNVAL) != 0)
                return fail(EBADF);
            for (int set = 0; set < SET_COUNT; ++set)
                total += is_ready(entry, set);
        }
        if (total > 0)
            return total;
        // poll reports every hang-up and error, but select ignores those that no set asks for.
        for (struct pollfd *entry = entries; entry < entries + count; ++entry)
            if (entry->revents != 0)
                *entry = (struct pollfd){.fd = -1};
    }
}

// The libc's fd_set is a list of descriptors. The sets are unchanged after a failure.
static int select_until(int limit, fd_set *const sets[SET_COUNT], int64_t deadline)
{
    if (limit < 0)
        return fail(EINVAL);
    limit = limit < FD_SETSIZE ? limit : FD_SETSIZE;
    struct pollfd entries[limit + 1];
    memset(entries, 0, sizeof entries);
    for (int set = 0; set < SET_COUNT; ++set) {
        for (size_t index = 0; sets[set] != NULL && index < sets[set]->__nfds; ++index) {
            const int fd = sets[set]->__fds[index];
            if (fd >= 0 && fd < limit)
                entries[fd].events |= requested_by_set[set];
        }
    }
    nfds_t count = 0;
    for (int fd = 0; fd < limit; ++fd)
        if (entries[fd].events != 0)
            entries[count++] = (struct pollfd){.fd = fd, .events = entries[fd].events};

    const int total = poll_for_sets(entries, count, deadline);
    for (int set = 0; total >= 0 && set < SET_COUNT; ++set) {
        if (sets[set] == NULL)
            continue;
        FD_ZERO(sets[set]);
        for (nfds_t index = 0; index < count; ++index)
            if (is_ready(&entries[index], set))
                FD_SET(entries[index].fd, sets[set]);
    }
    return total;
}

WEAK int pselect(int limit, fd_set *__restrict reads, fd_set *__restrict writes,
                 fd_set *__restrict exceptions, const struct timespec *__restrict timeout,
                 const sigset_t *__restrict mask)
{
    if (!is_valid(timeout))
        return fail(EINVAL);
    fd_set *const sets[SET_COUNT] = {reads, writes, exceptions};
    sigset_t saved;
    faasm_begin_masked_wait(mask, &saved);
    const int total = select_until(limit, sets, deadline_after(timeout));
    faasm_end_masked_wait(mask, &saved);
    return total;
}

// As on Linux, the timeout may have more than a million microseconds, and is updated to the time that remains.
WEAK int select(int limit, fd_set *__restrict reads, fd_set *__restrict writes,
                fd_set *__restrict exceptions, struct timeval *__restrict timeout)
{
    fd_set *const sets[SET_COUNT] = {reads, writes, exceptions};
    if (timeout == NULL)
        return select_until(limit, sets, NO_DEADLINE);
    if (timeout->tv_sec < 0 || timeout->tv_usec < 0)
        return fail(EINVAL);
    const struct timespec duration = {timeout->tv_sec + timeout->tv_usec / 1000000,
                                      (long)(timeout->tv_usec % 1000000) * 1000};
    const int64_t deadline = deadline_after(&duration);
    const int total = select_until(limit, sets, deadline);
    const int64_t remaining = time_until(deadline);
    *timeout = (struct timeval){remaining / NS_PER_SECOND, remaining % NS_PER_SECOND / 1000};
    return total;
}
