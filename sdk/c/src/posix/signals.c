// Signal actions, masks, pending signals and their delivery. A thread runs handlers only in calls to the SDK, so
// sending a signal to another thread just queues it and sets that thread's interrupt flag.
#include "signals.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "../snapshot.h"
#include "timers.h"

#pragma weak faasm_run_timer_callbacks

// The limit on queued signals, beyond which sigqueue fails with EAGAIN.
#define MAX_QUEUED 1024
#define UNBLOCKABLE (signal_bit(SIGKILL) | signal_bit(SIGSTOP))
// Nothing could continue a stopped program. Linux too ignores the terminal's stop signals in that case.
#define IGNORED_BY_DEFAULT                                                                      \
    (signal_bit(SIGCHLD) | signal_bit(SIGCONT) | signal_bit(SIGURG) | signal_bit(SIGWINCH) |    \
     signal_bit(SIGTSTP) | signal_bit(SIGTTIN) | signal_bit(SIGTTOU))

static struct sigaction actions[SIGRTMAX + 1];
static struct PendingSignals process_pending;
static int queued_count;
// A signal that terminates the program once the lock is released.
static int fatal_signal;
// The host sets bit N of the first word when signal N is sent to an MPI job. It reads the second, because it sends
// SIGTERM only to a program that has a handler for it.
atomic_uint _faasm_sent_signals;
int _faasm_catches_sigterm;
_Thread_local stack_t faasm_alternate_stack = {.ss_flags = SS_DISABLE};

#ifdef FAASM_OWN_THREADS
#include "../pthread/thread.h"

static atomic_int signal_lock;
// The threads that can receive signals, starting with the main thread.
static struct ThreadSignals *threads;

void faasm_lock_signals(void) { lock(&signal_lock); }

static void release_lock(void) { unlock(&signal_lock); }

static struct ThreadSignals *first_thread(void) { return threads; }

static void interrupt(struct ThreadSignals *thread) { __faasm_interrupt(thread); }
#else
static _Thread_local struct ThreadSignals own_signals;

#ifdef _REENTRANT
#include <pthread.h>

static pthread_mutex_t signal_lock = PTHREAD_MUTEX_INITIALIZER;

void faasm_lock_signals(void) { pthread_mutex_lock(&signal_lock); }

static void release_lock(void) { pthread_mutex_unlock(&signal_lock); }
#else
void faasm_lock_signals(void) {}

static void release_lock(void) {}
#endif

struct ThreadSignals *faasm_own_signals(void) { return &own_signals; }

// The threads of a wasi-sdk cannot reach each other.
static struct ThreadSignals *first_thread(void) { return &own_signals; }

static void interrupt(struct ThreadSignals *thread) { thread->flag = 1; }
#endif

// SIG_ERR, SIG_IGN and SIG_HOLD are the addresses of these.
void __SIG_ERR(int number) { (void)number; }
void __SIG_IGN(int number) { (void)number; }
void __SIG_HOLD(int number) { (void)number; }

static _Noreturn void terminate(int number)
{
    char message[80];
    // Like abort, this traps, so that the call's error shows where it happened.
    if (number == SIGABRT)
        __builtin_trap();
    snprintf(message, sizeof message, "Program received signal %d: %s\n", number, strsignal(number));
    faasm_exit_by_signal(number, message);
}

void faasm_unlock_signals(void)
{
    const int number = fatal_signal;
    fatal_signal = 0;
    release_lock();
    if (number != 0)
        terminate(number);
}

static int is_ignored(int number)
{
    void (*const handler)(int) = actions[number].sa_handler;
    return handler == SIG_IGN || (handler == SIG_DFL && (IGNORED_BY_DEFAULT & signal_bit(number)));
}

static sigset_t accepted_by(const struct ThreadSignals *thread) { return ~thread->blocked | thread->awaited; }

int faasm_wants_signal(int number)
{
    const struct ThreadSignals *const self = faasm_own_signals();
    return ((is_ignored(number) ? self->awaited : accepted_by(self)) & signal_bit(number)) != 0;
}

static struct QueuedSignal **find_queued(struct QueuedSignal **link, int number)
{
    while (*link != NULL && (*link)->info.si_signo != number)
        link = &(*link)->next;
    return link;
}

static void dequeue(struct PendingSignals *pending, struct QueuedSignal **link)
{
    struct QueuedSignal *const entry = *link;
    *link = entry->next;
    entry->is_queued = 0;
    if (*find_queued(&pending->queue, entry->info.si_signo) == NULL)
        pending->set &= ~signal_bit(entry->info.si_signo);
    if (!entry->is_of_timer) {
        queued_count--;
        free(entry);
    }
}

static void discard(struct PendingSignals *pending, sigset_t set)
{
    for (struct QueuedSignal **link = &pending->queue; *link != NULL;) {
        if (set & signal_bit((*link)->info.si_signo))
            dequeue(pending, link);
        else
            link = &(*link)->next;
    }
    pending->set &= ~set;
}

void faasm_withdraw_timer_signal(struct QueuedSignal *entry)
{
    struct QueuedSignal **link = &process_pending.queue;
    while (*link != NULL && *link != entry)
        link = &(*link)->next;
    if (*link != NULL)
        dequeue(&process_pending, link);
}

int faasm_take_signal(sigset_t set, siginfo_t *info)
{
    struct PendingSignals *pending = &faasm_own_signals()->pending;
    if ((pending->set & set) == 0)
        pending = &process_pending;
    const int number = __builtin_ffsll((long long)(pending->set & set));
    if (number == 0)
        return 0;
    struct QueuedSignal **const link = find_queued(&pending->queue, number);
    if (*link == NULL) {
        *info = (siginfo_t){.si_signo = number};
        pending->set &= ~signal_bit(number);
        return number;
    }
    *info = (*link)->info;
    (*link)->delivered_overrun = info->si_overrun;
    dequeue(pending, link);
    return number;
}

// The first thread that does not block a signal. As on Linux, that is the main thread if possible.
static struct ThreadSignals *find_receiver(int number)
{
    struct ThreadSignals *thread = first_thread();
    while (thread != NULL && !(accepted_by(thread) & signal_bit(number)))
        thread = thread->next;
    return thread;
}

// Finds new receivers for those of these signals that are pending for the process.
static void redirect(sigset_t set)
{
    for (set &= process_pending.set; set != 0; set &= set - 1) {
        struct ThreadSignals *const receiver = find_receiver(__builtin_ffsll((long long)set));
        if (receiver != NULL)
            interrupt(receiver);
    }
}

// Makes a signal pending, and interrupts `receiver` if it accepts the signal. `entry` is a timer's, or NULL.
static int post(struct PendingSignals *pending, struct ThreadSignals *receiver, const siginfo_t *info,
                struct QueuedSignal *entry)
{
    const int number = info->si_signo;
    const sigset_t bit = signal_bit(number);
    if (receiver != NULL && !((receiver->blocked | receiver->awaited) & bit)) {
        if (is_ignored(number))
            return 0;
        // The receiver may be computing, and need not take part in this.
        if (actions[number].sa_handler == SIG_DFL) {
            fatal_signal = number;
            return 0;
        }
    }
    if (entry == NULL && (number >= SIGRTMIN || !(pending->set & bit))) {
        if (queued_count < MAX_QUEUED && (entry = malloc(sizeof *entry)) != NULL) {
            *entry = (struct QueuedSignal){.info = *info};
            queued_count++;
        } else if (number >= SIGRTMIN && info->si_code != SI_USER) {
            return EAGAIN;
        }
    }
    if (entry != NULL) {
        entry->next = NULL;
        entry->is_queued = 1;
        // No signal has the number 0, so this finds the end of the queue.
        *find_queued(&pending->queue, 0) = entry;
    }
    pending->set |= bit;
    if (receiver != NULL && (accepted_by(receiver) & bit))
        interrupt(receiver);
    return 0;
}

void faasm_post_timer_signal(int number, struct QueuedSignal *entry)
{
    const siginfo_t info = {.si_signo = number, .si_code = SI_KERNEL};
    post(&process_pending, find_receiver(number), &info, entry);
}

void faasm_post_sent_signals(void)
{
    faasm_lock_signals();
    for (unsigned sent = atomic_exchange(&_faasm_sent_signals, 0); sent != 0; sent &= sent - 1) {
        const siginfo_t info = {.si_signo = __builtin_ctz(sent), .si_code = SI_USER, .si_uid = getuid()};
        post(&process_pending, find_receiver(info.si_signo), &info, NULL);
    }
    faasm_unlock_signals();
}

int faasm_send_signal(struct ThreadSignals *thread, int number, int code, union sigval value)
{
    if (number == 0)
        return 0;
    if (!is_signal(number))
        return EINVAL;
    const siginfo_t info = {
        .si_signo = number, .si_code = code, .si_pid = getpid(), .si_uid = getuid(), .si_value = value};
    struct ThreadSignals *const self = faasm_own_signals();
    int error = 0;
    faasm_lock_signals();
    if (thread == NULL) {
        struct ThreadSignals *receiver = find_receiver(number);
        // A thread that is not waiting may never get to run the handler.
        if (receiver != NULL && !receiver->is_waiting && !(self->blocked & signal_bit(number)))
            receiver = self;
        error = post(&process_pending, receiver, &info, NULL);
    } else if (thread->listing != THREAD_EXITED) {
        error = post(&thread->pending, thread, &info, NULL);
    }
    faasm_unlock_signals();
    if (self->flag)
        faasm_run_handlers();
    return error;
}

int faasm_signal_self(int number, int code)
{
    return faasm_send_signal(faasm_own_signals(), number, code, (union sigval){0});
}

int raise(int number) { return errno_result(faasm_signal_self(number, SI_TKILL)); }

static void set_mask(struct ThreadSignals *self, sigset_t mask)
{
    const sigset_t added = mask & ~self->blocked;
    self->blocked = mask & ~UNBLOCKABLE;
    redirect(added);
    if ((self->pending.set | process_pending.set) & ~self->blocked)
        self->flag = 1;
}

void faasm_change_mask(sigset_t mask)
{
    faasm_lock_signals();
    set_mask(faasm_own_signals(), mask);
    faasm_unlock_signals();
}

// Takes the next signal that has a handler, and blocks what that handler asks for. Returns 0 if there is none.
static int begin_handler(struct ThreadSignals *self, struct sigaction *action, siginfo_t *info)
{
    int number;
    faasm_lock_signals();
    self->flag = 0;
    do
        number = faasm_take_signal(~self->blocked, info);
    while (number != 0 && is_ignored(number));
    if (number != 0) {
        *action = actions[number];
        if (action->sa_handler == SIG_DFL)
            fatal_signal = number;
        if (action->sa_flags & (int)SA_RESETHAND)
            actions[number].sa_handler = SIG_DFL;
        set_mask(self, self->blocked | action->sa_mask | (action->sa_flags & SA_NODEFER ? 0 : signal_bit(number)));
    }
    faasm_unlock_signals();
    return number;
}

static void call_handler(const struct sigaction *action, siginfo_t *info, sigset_t mask)
{
    ucontext_t context = {.uc_stack = faasm_alternate_stack, .uc_sigmask = mask};
    const int switches = (action->sa_flags & SA_ONSTACK) && faasm_alternate_stack.ss_flags == 0;
    if (switches)
        faasm_alternate_stack.ss_flags = SS_ONSTACK;
    // Linux sets up a frame for each deliverable signal before it runs any, so the last handler runs first.
    if (faasm_own_signals()->flag)
        faasm_run_handlers();
    if (action->sa_flags & SA_SIGINFO)
        action->sa_sigaction(info->si_signo, info, &context);
    else
        action->sa_handler(info->si_signo);
    if (switches)
        faasm_alternate_stack.ss_flags = 0;
    faasm_change_mask(context.uc_sigmask);
}

enum HandlerOutcome faasm_run_handlers(void)
{
    struct ThreadSignals *const self = faasm_own_signals();
    const int saved_errno = errno;
    enum HandlerOutcome outcome = NO_HANDLER;
    struct sigaction action;
    siginfo_t info;
    for (sigset_t mask = self->blocked; begin_handler(self, &action, &info) != 0; mask = self->blocked) {
        if (outcome == NO_HANDLER)
            outcome = action.sa_flags & SA_RESTART ? HANDLER_RESTARTS : HANDLER_INTERRUPTS;
        call_handler(&action, &info, mask);
    }
    if (faasm_run_timer_callbacks != NULL)
        faasm_run_timer_callbacks();
#ifdef FAASM_OWN_THREADS
    if (__faasm_self->cancel_type == PTHREAD_CANCEL_ASYNCHRONOUS)
        pthread_testcancel();
#endif
    errno = saved_errno;
    return outcome;
}

// The first step of `abort`. Without a handler, it only traps.
void faasm_aborts(void)
{
    if (actions[SIGABRT].sa_handler == SIG_DFL)
        return;
    faasm_change_mask(faasm_own_signals()->blocked & ~signal_bit(SIGABRT));
    raise(SIGABRT);
}

// This and the next two functions first deliver the signals that Linux would have delivered already.
int sigaction(int number, const struct sigaction *__restrict action, struct sigaction *__restrict old)
{
    if (!is_signal(number) || (action != NULL && (UNBLOCKABLE & signal_bit(number))))
        return errno_result(EINVAL);
    faasm_poll_interrupts();
    faasm_lock_signals();
    const struct sigaction before = actions[number];
    if (action != NULL) {
        actions[number] = *action;
        actions[number].sa_mask &= ~UNBLOCKABLE;
        _faasm_catches_sigterm = actions[SIGTERM].sa_handler != SIG_DFL && !is_ignored(SIGTERM);
    }
    if (action != NULL && is_ignored(number)) {
        discard(&process_pending, signal_bit(number));
        for (struct ThreadSignals *thread = first_thread(); thread != NULL; thread = thread->next)
            discard(&thread->pending, signal_bit(number));
    }
    faasm_unlock_signals();
    if (old != NULL)
        *old = before;
    return 0;
}

int sigprocmask(int how, const sigset_t *__restrict set, sigset_t *__restrict old)
{
    if (set != NULL && how != SIG_BLOCK && how != SIG_UNBLOCK && how != SIG_SETMASK)
        return errno_result(EINVAL);
#ifdef FAASM_OWN_THREADS
    __faasm_enable_signals(__faasm_self);
#endif
    faasm_poll_interrupts();
    const struct ThreadSignals *const self = faasm_own_signals();
    const sigset_t before = self->blocked;
    if (set != NULL)
        faasm_change_mask(how == SIG_BLOCK ? before | *set : how == SIG_UNBLOCK ? before & ~*set : *set);
    if (old != NULL)
        *old = before;
    if (self->flag)
        faasm_run_handlers();
    return 0;
}

int sigpending(sigset_t *set)
{
    const struct ThreadSignals *const self = faasm_own_signals();
    faasm_poll_interrupts();
    faasm_lock_signals();
    *set = (self->pending.set | process_pending.set) & self->blocked;
    faasm_unlock_signals();
    return 0;
}

void faasm_stop_awaiting(void)
{
    struct ThreadSignals *const self = faasm_own_signals();
    const sigset_t awaited = self->awaited;
    self->awaited = 0;
    redirect(awaited);
}

#ifdef FAASM_OWN_THREADS
void faasm_list_thread(struct ThreadSignals *thread, sigset_t mask)
{
    struct ThreadSignals **link = threads == NULL ? &threads : &threads->next;
    thread->blocked = mask;
    thread->next = *link;
    thread->listing = THREAD_LISTED;
    *link = thread;
}

void faasm_unlist_thread(struct ThreadSignals *thread)
{
    struct ThreadSignals **link = &threads;
    while (*link != thread)
        link = &(*link)->next;
    *link = thread->next;
    thread->listing = THREAD_EXITED;
    thread->blocked = ~UNBLOCKABLE;
    discard(&thread->pending, ~(sigset_t)0);
    redirect(~(sigset_t)0);
}
#endif

// A blocked signal would be delivered in every call.
void faasm_prepare_signals(void)
{
    sigset_t pending;
    sigpending(&pending);
    if (pending == 0)
        return;
    char what[80];
    const int number = __builtin_ffsll((long long)pending);
    snprintf(what, sizeof what, "signal %d (%s) pending", number, strsignal(number));
    faasm_reject_snapshot(what);
}
