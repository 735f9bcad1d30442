// The parts of POSIX's signal.h that the libc lacks, with the constants of Linux.
#ifndef FAASM_POSIX_SIGNAL_H
#define FAASM_POSIX_SIGNAL_H

#include <sys/types.h>
#include_next <signal.h>

#ifndef SA_NOCLDSTOP
#define SA_NOCLDSTOP 1
#define SA_NOCLDWAIT 2
#define SA_SIGINFO 4
#define SA_ONSTACK 0x08000000
#define SA_RESTART 0x10000000
#define SA_NODEFER 0x40000000
#define SA_RESETHAND 0x80000000
#endif
#define SA_NOMASK SA_NODEFER
#define SA_ONESHOT SA_RESETHAND
#define SA_INTERRUPT 0x20000000
#ifndef SIG_BLOCK
#define SIG_BLOCK 0
#define SIG_UNBLOCK 1
#define SIG_SETMASK 2
#endif
#ifndef SIGHUP
#define SIGHUP 1
#endif
#define SIGCLD SIGCHLD
// As in glibc, which reserves 32 and 33.
#define SIGRTMIN 34
#define SIGRTMAX 64
#define SIG_HOLD (__SIG_HOLD)

#define SS_ONSTACK 1
#define SS_DISABLE 2
#define MINSIGSTKSZ 2048
#define SIGSTKSZ 8192

#define SIGEV_SIGNAL 0
#define SIGEV_NONE 1
#define SIGEV_THREAD 2

// The values of si_code.
#define SI_TKILL (-6)
#define SI_SIGIO (-5)
#define SI_ASYNCIO (-4)
#define SI_MESGQ (-3)
#define SI_TIMER (-2)
#define SI_QUEUE (-1)
#define SI_USER 0
#define SI_KERNEL 128
#define ILL_ILLOPC 1
#define ILL_ILLOPN 2
#define ILL_ILLADR 3
#define ILL_ILLTRP 4
#define ILL_PRVOPC 5
#define ILL_PRVREG 6
#define ILL_COPROC 7
#define ILL_BADSTK 8
#define FPE_INTDIV 1
#define FPE_INTOVF 2
#define FPE_FLTDIV 3
#define FPE_FLTOVF 4
#define FPE_FLTUND 5
#define FPE_FLTRES 6
#define FPE_FLTINV 7
#define FPE_FLTSUB 8
#define SEGV_MAPERR 1
#define SEGV_ACCERR 2
#define BUS_ADRALN 1
#define BUS_ADRERR 2
#define BUS_OBJERR 3
#define TRAP_BRKPT 1
#define TRAP_TRACE 2
#define CLD_EXITED 1
#define CLD_KILLED 2
#define CLD_DUMPED 3
#define CLD_TRAPPED 4
#define CLD_STOPPED 5
#define CLD_CONTINUED 6
#define POLL_IN 1
#define POLL_OUT 2
#define POLL_MSG 3
#define POLL_ERR 4
#define POLL_PRI 5
#define POLL_HUP 6

#ifdef __cplusplus
extern "C" {
#endif

#define __NEED_sigset_t
#define __NEED_pthread_t
#define __NEED_pthread_attr_t
#define __NEED_struct_timespec
#include <bits/alltypes.h>

union sigval {
    int sival_int;
    void *sival_ptr;
};

// Existing libraries rely on the size and on the offsets, so members that are never valid together share a word.
typedef struct {
    int si_signo;
    int si_errno;
    int si_code;
    pid_t si_pid;
    uid_t si_uid;
    __extension__ union {
        int si_status, si_overrun, si_fd;
    };
    __extension__ union {
        void *si_addr;
        int si_timerid;
        long si_band;
    };
    union sigval si_value;
} siginfo_t;
#define si_int si_value.sival_int
#define si_ptr si_value.sival_ptr

struct sigaction {
    union {
        void (*sa_handler)(int);
        void (*sa_sigaction)(int, siginfo_t *, void *);
    } __faasm_handler;
    sigset_t sa_mask;
    int sa_flags;
    void (*sa_restorer)(void);
};
#define sa_handler __faasm_handler.sa_handler
#define sa_sigaction __faasm_handler.sa_sigaction

typedef struct sigevent {
    union sigval sigev_value;
    int sigev_signo;
    int sigev_notify;
    void (*sigev_notify_function)(union sigval);
    pthread_attr_t *sigev_notify_attributes;
} sigevent_t;

typedef struct {
    void *ss_sp;
    int ss_flags;
    size_t ss_size;
} stack_t;

// WebAssembly has no registers that a program could read.
typedef struct {
    unsigned long __unused;
} mcontext_t;

typedef struct ucontext_t {
    unsigned long uc_flags;
    struct ucontext_t *uc_link;
    stack_t uc_stack;
    mcontext_t uc_mcontext;
    sigset_t uc_sigmask;
} ucontext_t;

void __SIG_HOLD(int number);

int kill(pid_t pid, int number);
int killpg(pid_t group, int number);
int sigemptyset(sigset_t *set);
int sigfillset(sigset_t *set);
int sigaddset(sigset_t *set, int number);
int sigdelset(sigset_t *set, int number);
int sigismember(const sigset_t *set, int number);
int sigprocmask(int how, const sigset_t *__restrict set, sigset_t *__restrict old);
int sigpending(sigset_t *set);
int sigsuspend(const sigset_t *set);
int sigaction(int number, const struct sigaction *__restrict action,
              struct sigaction *__restrict old);
int sigaltstack(const stack_t *__restrict stack, stack_t *__restrict old);
int siginterrupt(int number, int flag);
int pthread_sigmask(int how, const sigset_t *__restrict set, sigset_t *__restrict old);
int pthread_kill(pthread_t thread, int number);
int sigsetmask(int mask);
int sigblock(int mask);
int sighold(int number);
int sigrelse(int number);
int sigignore(int number);
int sigwait(const sigset_t *__restrict set, int *__restrict number);
int sigwaitinfo(const sigset_t *__restrict set, siginfo_t *__restrict about);
int sigtimedwait(const sigset_t *__restrict set, siginfo_t *__restrict about,
                 const struct timespec *__restrict within);
int sigqueue(pid_t pid, int number, const union sigval value);
void psiginfo(const siginfo_t *info, const char *prefix);
// Programs use these two names for their own purposes, so they are declared only where glibc declares them.
#if defined(_XOPEN_SOURCE) || defined(_GNU_SOURCE)
int sigpause(int number);
void (*sigset(int number, void (*handler)(int)))(int);
#endif
#ifdef _GNU_SOURCE
int sigisemptyset(const sigset_t *set);
int sigorset(sigset_t *set, const sigset_t *left, const sigset_t *right);
int sigandset(sigset_t *set, const sigset_t *left, const sigset_t *right);
void (*sysv_signal(int number, void (*handler)(int)))(int);
int pthread_sigqueue(pthread_t thread, int number, const union sigval value);
#endif

#ifdef __cplusplus
}
#endif

#endif
