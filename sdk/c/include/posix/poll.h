// What programs expect of poll.h beyond the libc's.
#ifndef FAASM_POSIX_POLL_H
#define FAASM_POSIX_POLL_H

#include_next <poll.h>

#include <signal.h>
#include <time.h>

// Never comes: there is no urgent data.
#ifndef POLLPRI
#define POLLPRI 0x0200
#endif
#define POLLRDBAND 0x0080
#define POLLWRBAND 0x0100
#define POLLRDHUP 0x0800

#ifdef __cplusplus
extern "C" {
#endif

int ppoll(struct pollfd *asked, nfds_t count, const struct timespec *time, const sigset_t *mask);

#ifdef __cplusplus
}
#endif

#endif
