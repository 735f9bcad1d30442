// Signals of a program that gets none from outside: what it raises itself reaches its handlers, at once or
// when it is unblocked. All of what the libc has of this is here, since it knows neither masks nor sigaction.
#include "signals.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "../locked.h"

#define LAST 64

static struct sigaction actions[LAST + 1];
static _Thread_local sigset_t blocked, pending;
// What waits for any thread.
static sigset_t pending_for_all;
LOCK(signals);

// What SIG_ERR and SIG_IGN are the addresses of.
void __SIG_ERR(int number) { (void)number; }
void __SIG_IGN(int number) { (void)number; }

static int check(int number)
{
    if (number >= 1 && number <= LAST)
        return 0;
    errno = EINVAL;
    return -1;
}

static unsigned char *bits(const sigset_t *set) { return (unsigned char *)(uintptr_t)set; }

int sigemptyset(sigset_t *set)
{
    memset(set, 0, sizeof *set);
    return 0;
}

int sigfillset(sigset_t *set)
{
    memset(set, 0xff, sizeof *set);
    return 0;
}

int sigaddset(sigset_t *set, int number)
{
    if (check(number) != 0)
        return -1;
    number -= 1;
    if ((size_t)number / 8 < sizeof *set)
        bits(set)[number / 8] |= (unsigned char)(1 << number % 8);
    return 0;
}

int sigdelset(sigset_t *set, int number)
{
    if (check(number) != 0)
        return -1;
    number -= 1;
    if ((size_t)number / 8 < sizeof *set)
        bits(set)[number / 8] &= (unsigned char)~(1 << number % 8);
    return 0;
}

int sigismember(const sigset_t *set, int number)
{
    if (check(number) != 0)
        return -1;
    number -= 1;
    return (size_t)number / 8 < sizeof *set && (bits(set)[number / 8] >> number % 8 & 1) != 0;
}

static void by_default(int number)
{
    if (number == SIGCHLD || number == SIGCONT || number == SIGURG || number == SIGWINCH)
        return;
    fprintf(stderr, "Program received signal %d: %s\n", number, strsignal(number));
    __builtin_trap();
}

// What is to be done about a signal that comes now.
static struct sigaction use_action(int number)
{
    LOCKED(signals);
    const struct sigaction action = actions[number];
    if ((action.sa_flags & (int)SA_RESETHAND) != 0 && action.sa_handler != SIG_IGN)
        actions[number] = (struct sigaction){0};
    return action;
}

static void deliver(int number)
{
    const struct sigaction action = use_action(number);
    if (action.sa_handler == SIG_IGN)
        return;
    if (action.sa_handler == SIG_DFL) {
        by_default(number);
        return;
    }
    const sigset_t before = blocked;
    sigset_t during = action.sa_mask;
    if ((action.sa_flags & SA_NODEFER) == 0)
        sigaddset(&during, number);
    sigprocmask(SIG_BLOCK, &during, NULL);
    if ((action.sa_flags & SA_SIGINFO) != 0) {
        siginfo_t info = {.si_signo = number, .si_pid = getpid(), .si_uid = getuid()};
        action.sa_sigaction(number, &info, NULL);
    } else {
        action.sa_handler(number);
    }
    sigprocmask(SIG_SETMASK, &before, NULL);
}

// Takes the first of these signals that waits; 0 if none does.
static int take(const sigset_t *set)
{
    LOCKED(signals);
    sigset_t *const from = (pending & *set) != 0 ? &pending : &pending_for_all;
    const int number = __builtin_ffsll((long long)(*from & *set));
    if (number != 0)
        sigdelset(from, number);
    return number;
}

static int deliver_unblocked(void)
{
    int count = 0;
    for (int number; (number = take(&(sigset_t){~blocked})) != 0; count++)
        deliver(number);
    return count;
}

int faasm_receive_signals(sigset_t set)
{
    pending |= set;
    return deliver_unblocked() > 0;
}

int faasm_signal_program(int number)
{
    if (sigismember(&blocked, number) != 1)
        return raise(number);
    LOCKED(signals);
    sigaddset(&pending_for_all, number);
#ifdef FAASM_OWN_THREADS
    faasm_announce_signal();
#endif
    return 0;
}

int raise(int number)
{
    if (check(number) != 0)
        return -1;
    if (sigismember(&blocked, number))
        return sigaddset(&pending, number);
    deliver(number);
    return 0;
}

// What `abort` does first: without a handler it says where it was called, and no more.
void faasm_aborts(void)
{
    if (actions[SIGABRT].sa_handler != SIG_DFL)
        raise(SIGABRT);
}

int sigaction(int number, const struct sigaction *__restrict action,
              struct sigaction *__restrict old)
{
    if (check(number) != 0)
        return -1;
    if (action != NULL && (number == SIGKILL || number == SIGSTOP)) {
        errno = EINVAL;
        return -1;
    }
    LOCKED(signals);
    const struct sigaction before = actions[number];
    if (action != NULL)
        actions[number] = *action;
    if (old != NULL)
        *old = before;
    return 0;
}

void (*signal(int number, void (*handler)(int)))(int)
{
    struct sigaction action = {.sa_flags = SA_RESTART}, old;
    action.sa_handler = handler;
    return sigaction(number, &action, &old) == 0 ? old.sa_handler : SIG_ERR;
}

void (*bsd_signal(int number, void (*handler)(int)))(int) { return signal(number, handler); }
void (*__sysv_signal(int number, void (*handler)(int)))(int) { return signal(number, handler); }

int sigprocmask(int how, const sigset_t *__restrict set, sigset_t *__restrict old)
{
    const sigset_t before = blocked;
    for (size_t at = 0; set != NULL && at < sizeof blocked; at++) {
        unsigned char *byte = bits(&blocked) + at;
        if (how == SIG_BLOCK)
            *byte |= bits(set)[at];
        else if (how == SIG_UNBLOCK)
            *byte &= (unsigned char)~bits(set)[at];
        else
            *byte = bits(set)[at];
    }
    sigdelset(&blocked, SIGKILL);
    sigdelset(&blocked, SIGSTOP);
    if (old != NULL)
        *old = before;
    deliver_unblocked();
    return 0;
}

int sigpending(sigset_t *set)
{
    LOCKED(signals);
    *set = pending | pending_for_all;
    return 0;
}

#ifndef FAASM_OWN_THREADS
// Unless a signal waits already, nobody would ever send one.
int faasm_await_signal(int (*take)(const sigset_t *), const sigset_t *set, const struct timespec *within)
{
    const int number = take(set);
    if (number != 0)
        return number;
    if (within != NULL)
        nanosleep(within, NULL);
    errno = within != NULL ? EAGAIN : ENOSYS;
    return -1;
}
#endif

int sigsuspend(const sigset_t *set)
{
    const sigset_t before = blocked;
    blocked = *set;
    const int number = faasm_await_signal(take, &(sigset_t){~*set}, NULL), why = number > 0 ? EINTR : errno;
    if (number > 0)
        deliver(number);
    sigprocmask(SIG_SETMASK, &before, NULL);
    errno = why;
    return -1;
}

int sigtimedwait(const sigset_t *__restrict set, siginfo_t *__restrict about,
                 const struct timespec *__restrict within)
{
    const int number = faasm_await_signal(take, set, within);
    if (number > 0 && about != NULL)
        *about = (siginfo_t){.si_signo = number, .si_pid = getpid(), .si_uid = getuid()};
    return number;
}
