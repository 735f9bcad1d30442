// Prints what a program observes, in a form that is the same on Linux and in a function.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/select.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

static inline const char *error_name(int error)
{
#define NAME(name) error == name ? #name:
    return NAME(0) NAME(EINTR) NAME(EINVAL) NAME(EAGAIN) NAME(EPIPE) NAME(ESRCH) NAME(ENOMEM) NAME(EPERM)
        NAME(ETIMEDOUT) NAME(EDEADLK) strerror(error);
}

static inline void show_call(const char *text, long result)
{
    printf("%s = %ld %s\n", text, result, result == -1 ? error_name(errno) : "");
}

// For a value, or for a call that sets errno.
#define SHOW(call) show_call(#call, (long)(call))
// For a call that returns an error number.
#define SHOW_ERROR(call) printf("%s = %s\n", #call, error_name(call))

static inline void handle(int number, void (*handler)(int), int flags)
{
    struct sigaction action = {.sa_flags = flags};
    action.sa_handler = handler;
    sigaction(number, &action, NULL);
}

static inline void handle_with_info(int number, void (*handler)(int, siginfo_t *, void *), int flags)
{
    struct sigaction action = {.sa_flags = SA_SIGINFO | flags};
    action.sa_sigaction = handler;
    sigaction(number, &action, NULL);
}

static inline sigset_t only(int number)
{
    sigset_t set;
    sigemptyset(&set);
    sigaddset(&set, number);
    return set;
}

static inline void mask(int how, int number)
{
    const sigset_t set = only(number);
    pthread_sigmask(how, &set, NULL);
}

static inline int is_blocked(int number)
{
    sigset_t set;
    pthread_sigmask(SIG_BLOCK, NULL, &set);
    return sigismember(&set, number);
}

static inline int is_pending(int number)
{
    sigset_t set;
    sigpending(&set);
    return sigismember(&set, number);
}

static inline void fill(int fd)
{
    static char zeros[4096];
    const int flags = fcntl(fd, F_GETFL);
    fcntl(fd, F_SETFL, flags | O_NONBLOCK);
    while (write(fd, zeros, sizeof zeros) > 0) {}
    fcntl(fd, F_SETFL, flags);
}
