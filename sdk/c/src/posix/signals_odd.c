// Signal sets, and the signal functions that are built on sigaction, sigprocmask and faasm_send_signal.
#define _GNU_SOURCE
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "signals.h"

// Programs may have their own versions of the functions that not every system has.
#define WEAK __attribute__((weak))

typedef void (*Handler)(int);

// The signals for which `signal` does not set SA_RESTART; see siginterrupt.
static _Atomic sigset_t interrupting;

int sigemptyset(sigset_t *set)
{
    *set = 0;
    return 0;
}

int sigfillset(sigset_t *set)
{
    *set = ~(signal_bit(SIGSYS + 1) | signal_bit(SIGSYS + 2));
    return 0;
}

int sigaddset(sigset_t *set, int number)
{
    if (!is_signal(number))
        return errno_result(EINVAL);
    *set |= signal_bit(number);
    return 0;
}

int sigdelset(sigset_t *set, int number)
{
    if (!is_signal(number))
        return errno_result(EINVAL);
    *set &= ~signal_bit(number);
    return 0;
}

int sigismember(const sigset_t *set, int number)
{
    return number < 1 || number > SIGRTMAX ? errno_result(EINVAL) : (*set & signal_bit(number)) != 0;
}

WEAK int sigisemptyset(const sigset_t *set) { return *set == 0; }

WEAK int sigorset(sigset_t *set, const sigset_t *left, const sigset_t *right)
{
    *set = *left | *right;
    return 0;
}

WEAK int sigandset(sigset_t *set, const sigset_t *left, const sigset_t *right)
{
    *set = *left & *right;
    return 0;
}

static Handler install(int number, Handler handler, int flags)
{
    struct sigaction action = {.sa_flags = flags}, old;
    action.sa_handler = handler;
    if (handler == SIG_ERR) {
        errno = EINVAL;
        return SIG_ERR;
    }
    return sigaction(number, &action, &old) == 0 ? old.sa_handler : SIG_ERR;
}

Handler signal(int number, Handler handler)
{
    return install(number, handler, is_signal(number) && (interrupting & signal_bit(number)) ? 0 : SA_RESTART);
}

WEAK Handler bsd_signal(int number, Handler handler) { return signal(number, handler); }

Handler __sysv_signal(int number, Handler handler) { return install(number, handler, (int)SA_RESETHAND | SA_NODEFER); }

WEAK Handler sysv_signal(int number, Handler handler) { return __sysv_signal(number, handler); }

int siginterrupt(int number, int interrupts)
{
    struct sigaction action;
    if (sigaction(number, NULL, &action) != 0)
        return -1;
    if (interrupts)
        interrupting |= signal_bit(number);
    else
        interrupting &= ~signal_bit(number);
    action.sa_flags = interrupts ? action.sa_flags & ~SA_RESTART : action.sa_flags | SA_RESTART;
    return sigaction(number, &action, NULL);
}

// The program is the only process, and so the only member of its group.
int kill(pid_t pid, int number)
{
    if (pid != getpid() && pid != 0 && pid != -getpid())
        return errno_result(ESRCH);
    return errno_result(faasm_send_signal(NULL, number, SI_USER, (union sigval){0}));
}

int killpg(pid_t group, int number) { return group < 0 ? errno_result(EINVAL) : kill(-group, number); }

int sigqueue(pid_t pid, int number, const union sigval value)
{
    return errno_result(pid != getpid() ? ESRCH : faasm_send_signal(NULL, number, SI_QUEUE, value));
}

#ifndef FAASM_OWN_THREADS
int pthread_kill(pthread_t thread, int number)
{
    (void)thread;
    return faasm_signal_self(number, SI_TKILL);
}

int pthread_sigqueue(pthread_t thread, int number, const union sigval value)
{
    (void)thread;
    return faasm_send_signal(faasm_own_signals(), number, SI_QUEUE, value);
}
#endif

int pthread_sigmask(int how, const sigset_t *__restrict set, sigset_t *__restrict old)
{
    const int saved_errno = errno, error = sigprocmask(how, set, old) == 0 ? 0 : errno;
    errno = saved_errno;
    return error;
}

// What sigsetjmp keeps in a buffer of eight words, of which setjmp uses four.
struct Kept {
    void *jump[4];
    int with_mask, was_on_alternate_stack;
    sigset_t mask;
};

void faasm_keep_mask(void *buffer, int with_mask)
{
    struct Kept *kept = buffer;
    kept->with_mask = with_mask;
    kept->was_on_alternate_stack = faasm_alternate_stack.ss_flags == SS_ONSTACK;
    // No handler may run here: it could jump to this buffer before setjmp has filled it.
    kept->mask = faasm_own_signals()->blocked;
}

void faasm_restore_mask(void *buffer)
{
    const struct Kept *kept = buffer;
    if (!kept->was_on_alternate_stack)
        faasm_alternate_stack.ss_flags &= ~SS_ONSTACK;
    if (kept->with_mask)
        sigprocmask(SIG_SETMASK, &kept->mask, NULL);
}

// The interfaces of System V and BSD.
static int change_one(int how, int number, sigset_t *old)
{
    return is_signal(number) ? sigprocmask(how, &(sigset_t){signal_bit(number)}, old) : errno_result(EINVAL);
}

int sighold(int number) { return change_one(SIG_BLOCK, number, NULL); }

int sigrelse(int number) { return change_one(SIG_UNBLOCK, number, NULL); }

int sigignore(int number) { return install(number, SIG_IGN, 0) == SIG_ERR ? -1 : 0; }

WEAK Handler sigset(int number, Handler handler)
{
    struct sigaction old;
    sigset_t mask;
    if (sigaction(number, NULL, &old) != 0 || (handler != SIG_HOLD && install(number, handler, 0) == SIG_ERR))
        return SIG_ERR;
    if (change_one(handler == SIG_HOLD ? SIG_BLOCK : SIG_UNBLOCK, number, &mask) != 0)
        return SIG_ERR;
    return mask & signal_bit(number) ? SIG_HOLD : old.sa_handler;
}

WEAK int sigpause(int number)
{
    sigset_t mask = faasm_own_signals()->blocked;
    return sigdelset(&mask, number) != 0 ? -1 : sigsuspend(&mask);
}

static int change_by_bits(int how, int mask)
{
    sigset_t before;
    sigprocmask(how, &(sigset_t){(unsigned)mask}, &before);
    return (int)before;
}

int sigblock(int mask) { return change_by_bits(SIG_BLOCK, mask); }

int sigsetmask(int mask) { return change_by_bits(SIG_SETMASK, mask); }

int sigwaitinfo(const sigset_t *__restrict set, siginfo_t *__restrict info) { return sigtimedwait(set, info, NULL); }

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

WEAK int pause(void) { return sigsuspend(&(sigset_t){faasm_own_signals()->blocked}); }

// Handlers always run on the thread's own stack. They never have to survive its overflow, which fails the call.
int sigaltstack(const stack_t *__restrict stack, stack_t *__restrict old)
{
    const stack_t before = faasm_alternate_stack;
    if (stack != NULL) {
        if (before.ss_flags == SS_ONSTACK)
            return errno_result(EPERM);
        if (stack->ss_flags != 0 && stack->ss_flags != SS_ONSTACK && stack->ss_flags != SS_DISABLE)
            return errno_result(EINVAL);
        if (stack->ss_flags != SS_DISABLE && stack->ss_size < MINSIGSTKSZ)
            return errno_result(ENOMEM);
        faasm_alternate_stack = stack->ss_flags == SS_DISABLE ? (stack_t){.ss_flags = SS_DISABLE}
                                                              : (stack_t){stack->ss_sp, 0, stack->ss_size};
    }
    if (old != NULL)
        *old = before;
    return 0;
}

WEAK void psiginfo(const siginfo_t *info, const char *prefix) { psignal(info->si_signo, prefix); }
