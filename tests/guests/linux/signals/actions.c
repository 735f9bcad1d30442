// Actions, masks and queues of signals that a program sends to itself. It ends by the default action of SIGPIPE.
#include "observe.h"

static void print(int number) { printf("  handler of %d, blocked %d\n", number, is_blocked(number)); }

static void print_info(int number, siginfo_t *info, void *context)
{
    printf("  signal %d: code %d, value %d, own pid %d, was blocked %d\n", number, info->si_code,
           info->si_code == SI_QUEUE ? info->si_value.sival_int : 0, info->si_pid == getpid(),
           sigismember(&((ucontext_t *)context)->uc_sigmask, number));
}

static void errors(void)
{
    sigset_t set = only(SIGUSR1);
    struct sigaction action = {0};
    SHOW_ERROR(pthread_sigmask(99, &set, NULL));
    SHOW_ERROR(pthread_sigmask(99, NULL, &set));
    SHOW(sigprocmask(-1, &set, NULL));
    SHOW(sigaddset(&set, 0));
    SHOW(sigdelset(&set, SIGRTMAX + 1));
    SHOW(sigismember(&set, -1));
    SHOW(sigaction(SIGKILL, &action, NULL));
    SHOW(sigaction(SIGKILL, NULL, &action));
    SHOW(sigaction(32, NULL, &action));
    SHOW(signal(SIGSTOP, print) == SIG_ERR);
    SHOW(raise(0));
    SHOW(raise(1000));
    SHOW(kill(getpid(), -1));
    SHOW(kill(0x7ffffff0, 0));
    SHOW(killpg(-1, 0));
    SHOW(sigqueue(getpid(), 0, (union sigval){0}));
    SHOW(sigqueue(getpid(), 65, (union sigval){0}));
    SHOW(sigtimedwait(&set, NULL, &(struct timespec){0, -1}));
    SHOW(sigtimedwait(&set, NULL, &(struct timespec){0, 0}));
    SHOW(SIGRTMAX - SIGRTMIN);
}

static void flags(void)
{
    handle(SIGUSR1, print, 0);
    SHOW(raise(SIGUSR1));
    handle(SIGUSR1, print, SA_NODEFER | SA_RESETHAND);
    SHOW(raise(SIGUSR1));
    SHOW(signal(SIGUSR1, SIG_IGN) == SIG_DFL);
    handle_with_info(SIGUSR1, print_info, 0);
    SHOW(raise(SIGUSR1));
    SHOW(kill(getpid(), SIGUSR1));
    SHOW(sigqueue(getpid(), SIGUSR1, (union sigval){7}));
    SHOW(raise(SIGWINCH));
}

static void queues(void)
{
    const int numbers[] = {SIGRTMIN + 1, SIGRTMIN, SIGUSR1};
    sigset_t all, before;
    siginfo_t info;
    sigfillset(&all);
    for (int accepts = 0; accepts < 2; accepts++) {
        sigprocmask(SIG_SETMASK, &all, &before);
        for (int at = 0; at < 9; at++) {
            handle_with_info(numbers[at % 3], print_info, 0);
            sigqueue(getpid(), numbers[at % 3], (union sigval){at});
        }
        while (accepts && sigtimedwait(&all, &info, &(struct timespec){0}) > 0)
            printf("  accepted %d with %d\n", info.si_signo, info.si_value.sival_int);
        SHOW(is_blocked(SIGKILL));
        SHOW(sigprocmask(SIG_SETMASK, &before, NULL));
    }
    mask(SIG_BLOCK, SIGUSR1);
    raise(SIGUSR1);
    SHOW(is_pending(SIGUSR1));
    signal(SIGUSR1, SIG_IGN);
    SHOW(is_pending(SIGUSR1));
    raise(SIGUSR1);
    SHOW(is_pending(SIGUSR1));
    signal(SIGUSR1, print);
    SHOW(sigsuspend(&before));
    raise(SIGUSR1);
    SHOW(ppoll(NULL, 0, &(struct timespec){100, 0}, &before));
    raise(SIGUSR1);
    SHOW(pselect(0, NULL, NULL, NULL, NULL, &before));
    SHOW(is_blocked(SIGUSR1));
}

#pragma GCC diagnostic ignored "-Wdeprecated-declarations"
static void system_v(void)
{
    struct sigaction action;
    SHOW(sighold(0));
    SHOW(sigrelse(100));
    SHOW(sigignore(SIGKILL));
    SHOW(sigpause(-1));
    SHOW(sigset(SIGUSR2, print) == SIG_DFL);
    SHOW(sigset(SIGUSR2, SIG_HOLD) == print);
    SHOW(raise(SIGUSR2));
    SHOW(sigpause(SIGUSR2));
    SHOW(sigset(SIGUSR2, print) == SIG_HOLD);
    SHOW(siginterrupt(SIGUSR2, 1));
    signal(SIGUSR2, print);
    sigaction(SIGUSR2, NULL, &action);
    SHOW(action.sa_flags & SA_RESTART);
}

static void on_alternate_stack(int number)
{
    stack_t stack;
    sigaltstack(NULL, &stack);
    SHOW(number == SIGUSR2 && stack.ss_flags == SS_ONSTACK);
    SHOW(sigaltstack(&(stack_t){.ss_flags = SS_DISABLE}, NULL));
}

static void alternate_stack(void)
{
    const stack_t stack = {.ss_sp = malloc(8 * SIGSTKSZ), .ss_size = 8 * SIGSTKSZ};
    stack_t old;
    SHOW(sigaltstack(&(stack_t){.ss_sp = stack.ss_sp, .ss_size = 100}, NULL));
    SHOW(sigaltstack(&(stack_t){.ss_sp = stack.ss_sp, .ss_flags = 77, .ss_size = stack.ss_size}, NULL));
    SHOW(sigaltstack(&stack, &old) == 0 && old.ss_flags == SS_DISABLE);
    handle(SIGUSR2, on_alternate_stack, SA_ONSTACK);
    raise(SIGUSR2);
    SHOW(sigaltstack(NULL, &old) == 0 && old.ss_flags == 0 && old.ss_sp == stack.ss_sp);
}

static void broken_pipes(void)
{
    int ends[2], pair[2];
    if (pipe(ends) != 0 || socketpair(AF_UNIX, SOCK_STREAM, 0, pair) != 0)
        abort();
    close(ends[0]);
    close(pair[0]);
    signal(SIGPIPE, print);
    SHOW(write(ends[1], "x", 1));
    SHOW(send(pair[1], "x", 1, 0));
    SHOW(send(pair[1], "x", 1, MSG_NOSIGNAL));
    signal(SIGPIPE, SIG_IGN);
    SHOW(write(ends[1], "x", 1));
    signal(SIGPIPE, SIG_DFL);
    fflush(stdout);
    SHOW(write(ends[1], "x", 1));
}

int main(void)
{
    sigset_t none;
    sigemptyset(&none);
    sigprocmask(SIG_SETMASK, &none, NULL);
    errors();
    flags();
    queues();
    system_v();
    alternate_stack();
    broken_pipes();
}
