// Less usual calls for signals, and those for timers, which never ring.
#include <errno.h>
#include <signal.h>
#include <string.h>
#include <sys/time.h>
#include <unistd.h>

#include "signals.h"

int kill(pid_t pid, int number)
{
    if (pid == getpid() || pid == 0)
        return number == 0 ? 0 : faasm_signal_program(number);
    errno = ESRCH;
    return -1;
}

int killpg(pid_t group, int number) { return kill(group, number); }

#ifndef FAASM_OWN_THREADS
int pthread_kill(pthread_t thread, int number)
{
    (void)thread;
    return number == 0 || raise(number) == 0 ? 0 : errno;
}
#endif

int pthread_sigmask(int how, const sigset_t *__restrict set, sigset_t *__restrict old)
{
    return sigprocmask(how, set, old);
}

// What sigsetjmp keeps in a buffer of 32 bytes, of which setjmp uses 16.
struct Kept {
    char jump[16];
    int with_mask;
    sigset_t mask;
};

void faasm_keep_mask(void *buffer, int with_mask)
{
    struct Kept *kept = buffer;
    kept->with_mask = with_mask;
    sigprocmask(SIG_BLOCK, NULL, &kept->mask);
}

void faasm_restore_mask(void *buffer)
{
    const struct Kept *kept = buffer;
    if (kept->with_mask)
        sigprocmask(SIG_SETMASK, &kept->mask, NULL);
}

static sigset_t of(int number)
{
    sigset_t set;
    sigemptyset(&set);
    sigaddset(&set, number);
    return set;
}

// Sets as System V and BSD have them.
int sighold(int number)
{
    sigset_t set = of(number);
    return sigprocmask(SIG_BLOCK, &set, NULL);
}

int sigrelse(int number)
{
    sigset_t set = of(number);
    return sigprocmask(SIG_UNBLOCK, &set, NULL);
}

int sigignore(int number) { return signal(number, SIG_IGN) == SIG_ERR ? -1 : 0; }

static int change(int how, int mask)
{
    sigset_t set, before;
    sigemptyset(&set);
    memcpy(&set, &mask, sizeof mask);
    sigprocmask(how, &set, &before);
    memcpy(&mask, &before, sizeof mask);
    return mask;
}

int sigblock(int mask) { return change(SIG_BLOCK, mask); }

int sigsetmask(int mask) { return change(SIG_SETMASK, mask); }

int sigqueue(pid_t pid, int number, const union sigval value)
{
    (void)value;
    return kill(pid, number);
}

int sigwaitinfo(const sigset_t *__restrict set, siginfo_t *__restrict about)
{
    return sigtimedwait(set, about, NULL);
}

int sigwait(const sigset_t *__restrict set, int *__restrict number)
{
    int found;
    do
        found = sigwaitinfo(set, NULL);
    while (found < 0 && errno == EINTR);
    if (found > 0)
        *number = found;
    return found > 0 ? 0 : errno;
}

int pause(void)
{
    sigset_t blocked;
    sigprocmask(SIG_BLOCK, NULL, &blocked);
    return sigsuspend(&blocked);
}

int sigaltstack(const stack_t *__restrict stack, stack_t *__restrict old)
{
    (void)stack;
    if (old != NULL)
        memset(old, 0, sizeof *old);
    return 0;
}

int siginterrupt(int number, int flag)
{
    (void)flag;
    return sigaction(number, NULL, NULL);
}

unsigned alarm(unsigned seconds)
{
    (void)seconds;
    return 0;
}

unsigned ualarm(unsigned microseconds, unsigned interval)
{
    (void)microseconds, (void)interval;
    return 0;
}

int getitimer(int which, struct itimerval *value)
{
    (void)which;
    memset(value, 0, sizeof *value);
    return 0;
}

int setitimer(int which, const struct itimerval *__restrict value,
              struct itimerval *__restrict old)
{
    (void)which, (void)value;
    if (old != NULL)
        memset(old, 0, sizeof *old);
    return 0;
}
