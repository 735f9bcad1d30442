// There is one process: what would make or wait for another fails, with errno saying why.
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include "../imports.h"
#include "../snapshot.h"

static int refuse(int error)
{
    errno = error;
    return -1;
}

pid_t fork(void) { return refuse(ENOSYS); }

pid_t vfork(void) { return refuse(ENOSYS); }

int execl(const char *path, const char *arg, ...)
{
    (void)path, (void)arg;
    return refuse(ENOSYS);
}

int execle(const char *path, const char *arg, ...)
{
    (void)path, (void)arg;
    return refuse(ENOSYS);
}

int execlp(const char *file, const char *arg, ...)
{
    (void)file, (void)arg;
    return refuse(ENOSYS);
}

int execv(const char *path, char *const argv[])
{
    (void)path, (void)argv;
    return refuse(ENOSYS);
}

int execve(const char *path, char *const argv[], char *const environment[])
{
    (void)path, (void)argv, (void)environment;
    return refuse(ENOSYS);
}

int execvp(const char *file, char *const argv[])
{
    (void)file, (void)argv;
    return refuse(ENOSYS);
}

// Without a command it asks whether there is a shell.
int system(const char *command) { return command == NULL ? 0 : refuse(ENOSYS); }

FILE *popen(const char *command, const char *mode)
{
    (void)command, (void)mode;
    errno = ENOSYS;
    return NULL;
}

int pclose(FILE *stream)
{
    (void)stream;
    return refuse(ECHILD);
}

pid_t wait3(int *status, int options, struct rusage *usage)
{
    (void)status, (void)options, (void)usage;
    return refuse(ECHILD);
}

pid_t wait4(pid_t pid, int *status, int options, struct rusage *usage)
{
    (void)pid;
    return wait3(status, options, usage);
}

pid_t wait(int *status)
{
    (void)status;
    return refuse(ECHILD);
}

pid_t waitpid(pid_t pid, int *status, int options)
{
    (void)pid, (void)status, (void)options;
    return refuse(ECHILD);
}

int waitid(idtype_t type, id_t id, siginfo_t *info, int options)
{
    (void)type, (void)id, (void)info;
    return refuse(options & (WEXITED | WSTOPPED | WCONTINUED) ? ECHILD : EINVAL);
}

pid_t getpid(void)
{
    // Libraries detect a copy of a process by its id. A snapshot outlives the reservation of its id, so it uses a
    // range that no call has.
    if (faasm_is_taking_snapshot())
        return host_process_id() + (1 << 30);
    static _Atomic pid_t id;
    if (id == 0)
        id = host_process_id();
    return id;
}

#ifdef FAASM_OWN_THREADS
#include "../pthread/thread.h"
pid_t gettid(void) { return getpid() + __faasm_self->id - 1; }
#else
pid_t gettid(void) { return getpid(); }
#endif

pid_t getppid(void) { return 1; }

pid_t getpgrp(void) { return getpid(); }

pid_t getpgid(pid_t pid) { return pid == 0 || pid == getpid() ? getpid() : refuse(ESRCH); }

pid_t getsid(pid_t pid) { return getpgid(pid); }

pid_t setsid(void) { return refuse(EPERM); }

int setpgid(pid_t pid, pid_t group)
{
    (void)pid, (void)group;
    return refuse(EPERM);
}

char *ttyname(int fd)
{
    (void)fd;
    errno = ENOTTY;
    return NULL;
}

long syscall(long number, ...) { return number == SYS_gettid ? gettid() : refuse(ENOSYS); }
