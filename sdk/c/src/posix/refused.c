// What a rank has nothing for: no other process and no terminal. A
// program that asks for it compiles and links, and is told so by errno where it runs.
#define _GNU_SOURCE
#include <errno.h>
#include <execinfo.h>
#include <fcntl.h>
#include <ifaddrs.h>
#include <net/if.h>
#include <spawn.h>
#include <stdlib.h>
#include <string.h>
#include <sys/auxv.h>
#include <sys/mman.h>
#include <sys/msg.h>
#include <sys/prctl.h>
#include <sys/sem.h>
#include <sys/shm.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <termios.h>
#include <time.h>
#include <ucontext.h>
#include <unistd.h>
#include <wordexp.h>

#pragma clang diagnostic ignored "-Wunused-parameter"
#pragma clang diagnostic ignored "-Wunknown-warning-option"
#pragma clang diagnostic ignored "-Wc2x-extensions"
#pragma clang diagnostic ignored "-Wc23-extensions"

// A function that fails in this way, whatever it is given.
#define FAILS(result, error, type, name, ...)                                                     \
    type name(__VA_ARGS__)                                                                        \
    {                                                                                             \
        errno = error;                                                                            \
        return result;                                                                            \
    }
#define REFUSED(name, ...) FAILS(-1, ENOSYS, int, name, __VA_ARGS__)
#define NO_TERMINAL(name, ...) FAILS(-1, ENOTTY, int, name, __VA_ARGS__)
#define NOT_ALLOWED(name, ...) FAILS(-1, EPERM, int, name, __VA_ARGS__)

// Other processes.
REFUSED(execvpe, const char *, char *const[], char *const[])
REFUSED(fexecve, int, char *const[], char *const[])
REFUSED(daemon, int, int)
REFUSED(prctl, int, ...)
NOT_ALLOWED(setpgrp, void)

int posix_spawn(pid_t *__restrict, const char *__restrict, const posix_spawn_file_actions_t *,
                const posix_spawnattr_t *__restrict, char *const *__restrict,
                char *const *__restrict)
{
    return ENOSYS;
}

int posix_spawnp(pid_t *__restrict, const char *__restrict, const posix_spawn_file_actions_t *,
                 const posix_spawnattr_t *__restrict, char *const *__restrict,
                 char *const *__restrict)
{
    return ENOSYS;
}

// Memory and messages that processes share.
FAILS(-1, ENOSYS, key_t, ftok, const char *, int)
REFUSED(shmget, key_t, size_t, int)
FAILS((void *)-1, ENOSYS, void *, shmat, int, const void *, int)
REFUSED(shmdt, const void *)
REFUSED(shmctl, int, int, struct shmid_ds *)
REFUSED(semget, key_t, int, int)
REFUSED(semop, int, struct sembuf *, size_t)
REFUSED(semctl, int, int, int, ...)
REFUSED(msgget, key_t, int)
REFUSED(msgsnd, int, const void *, size_t, int)
FAILS(-1, ENOSYS, ssize_t, msgrcv, int, void *, size_t, long, int)
REFUSED(msgctl, int, int, struct msqid_ds *)
REFUSED(mincore, void *, size_t, unsigned char *)

// The machine's interfaces.
REFUSED(getifaddrs, struct ifaddrs **)
void freeifaddrs(struct ifaddrs *) {}
FAILS(0, ENODEV, unsigned, if_nametoindex, const char *)
FAILS(NULL, ENXIO, char *, if_indextoname, unsigned, char *)

// Terminals.
NO_TERMINAL(tcgetattr, int, struct termios *)
NO_TERMINAL(tcsetattr, int, int, const struct termios *)
NO_TERMINAL(tcdrain, int)
NO_TERMINAL(tcflush, int, int)
NO_TERMINAL(tcflow, int, int)
NO_TERMINAL(tcsendbreak, int, int)
FAILS(-1, ENOTTY, pid_t, tcgetsid, int)
FAILS(-1, ENOTTY, pid_t, tcgetpgrp, int)
NO_TERMINAL(tcsetpgrp, int, pid_t)
int ttyname_r(int, char *, size_t) { return ENOTTY; }
FAILS(NULL, ENXIO, char *, getpass, const char *)
speed_t cfgetispeed(const struct termios *of) { return of->__faasm_in; }
speed_t cfgetospeed(const struct termios *of) { return of->__faasm_out; }
int cfsetispeed(struct termios *of, speed_t speed) { return (of->__faasm_in = speed, 0); }
int cfsetospeed(struct termios *of, speed_t speed) { return (of->__faasm_out = speed, 0); }
void cfmakeraw(struct termios *of) { of->c_lflag = 0; }

// Setting the clock.
NOT_ALLOWED(settimeofday, const struct timeval *, const struct timezone *)

// The machine and its file system.
NOT_ALLOWED(sethostname, const char *, size_t)
NOT_ALLOWED(chroot, const char *)
unsigned long getauxval(unsigned long) { return 0; }

// Other stacks, and what is on this one.
REFUSED(getcontext, ucontext_t *)
REFUSED(setcontext, const ucontext_t *)
void makecontext(ucontext_t *, void (*)(void), int, ...) {}
REFUSED(swapcontext, ucontext_t *__restrict, const ucontext_t *__restrict)
int backtrace(void **, int) { return 0; }
char **backtrace_symbols(void *const *, int) { return calloc(1, sizeof(char *)); }
void backtrace_symbols_fd(void *const *, int, int) {}

int wordexp(const char *__restrict, wordexp_t *__restrict into, int)
{
    memset(into, 0, sizeof *into);
    return WRDE_NOSPACE;
}

void wordfree(wordexp_t *) {}
