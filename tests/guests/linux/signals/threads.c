// Signals and cancellation reach threads in every kind of wait.
// cc: -pthread
#include "observe.h"

#include <pthread.h>
#include <semaphore.h>
#include <stdatomic.h>

static int empty[2], full[2], pair[2];
static FILE *stream;
static sem_t semaphore;
static pthread_mutex_t held = PTHREAD_MUTEX_INITIALIZER, mutex = PTHREAD_ERRORCHECK_MUTEX_INITIALIZER_NP;
static pthread_cond_t condition = PTHREAD_COND_INITIALIZER;
static pthread_rwlock_t rwlock = PTHREAD_RWLOCK_INITIALIZER;
static atomic_int handled, is_done, cleanups;
static _Atomic pthread_t handled_by;
static char line[8];

#define CALLS(X)                                              \
    X(read(empty[0], line, 1))                                \
    X(write(full[1], "x", 1))                                 \
    X(recv(pair[0], line, 1, 0))                              \
    X(send(pair[0], "x", 1, 0))                               \
    X(poll(&(struct pollfd){empty[0], POLLIN, 0}, 1, -1))     \
    X(select(0, NULL, NULL, NULL, NULL))                      \
    X(nanosleep(&(struct timespec){100, 0}, NULL))            \
    X(pause())                                                \
    X(sigwaitinfo(&unused, NULL))                             \
    X(sem_wait(&semaphore))                                   \
    X(fcntl(locked, F_SETLKW, &(struct flock){.l_type = F_WRLCK})) \
    X(fgets(line, sizeof line, stream) == NULL ? -1 : 0)
#define TEXT(call) #call,
static const char *const calls[] = {CALLS(TEXT)};
static int locked;

static void count_cleanup(void *unused) { cleanups += unused == NULL; }

static void *make_call(void *index)
{
    const sigset_t unused = only(SIGUSR2);
    long at = 0;
    pthread_cleanup_push(count_cleanup, NULL);
#define MAKE(call) if (at++ == (long)index) show_call(#call, call);
    CALLS(MAKE)
    pthread_cleanup_pop(0);
    is_done = 1;
    return NULL;
}

static void note(int number)
{
    handled_by = pthread_self();
    handled += number != 0;
}

static pthread_t start(void *(*run)(void *), void *argument)
{
    pthread_t thread;
    handled = is_done = cleanups = 0;
    if (pthread_create(&thread, NULL, run, argument) != 0)
        abort();
    usleep(2000);
    return thread;
}

static void *join(pthread_t thread)
{
    void *result;
    return pthread_join(thread, &result) == 0 ? result : "not joined";
}

static void cancel(const char *what, pthread_t thread)
{
    pthread_cancel(thread);
    const int is_cancelled = join(thread) == PTHREAD_CANCELED;
    printf("%s: cancelled %d, cleanups %d\n", what, is_cancelled, cleanups);
}

static void blocking_calls(void)
{
    for (long at = 0; at < (long)(sizeof calls / sizeof *calls); at++) {
        const pthread_t thread = start(make_call, (void *)at);
        for (; !is_done; usleep(1000))
            pthread_kill(thread, SIGUSR1);
        join(thread);
        clearerr(stream);
        cancel(calls[at], start(make_call, (void *)at));
    }
    SHOW(ftrylockfile(stream));
    funlockfile(stream);
}

static void *lock_mutex(void *asynchronously)
{
    pthread_cleanup_push(count_cleanup, NULL);
    if (asynchronously)
        pthread_setcanceltype(PTHREAD_CANCEL_ASYNCHRONOUS, NULL);
    SHOW_ERROR(pthread_mutex_lock(&held));
    pthread_cleanup_pop(0);
    pthread_mutex_unlock(&held);
    return NULL;
}

static void *lock_for_reading(void *unused)
{
    pthread_setcanceltype(PTHREAD_CANCEL_ASYNCHRONOUS, NULL);
    pthread_rwlock_rdlock(&rwlock);
    return unused;
}

static void unlock_mutex(void *unused) { cleanups += pthread_mutex_unlock(&mutex) == 0 && unused == NULL; }

static void *await_condition(void *unused)
{
    pthread_mutex_lock(&mutex);
    pthread_cleanup_push(unlock_mutex, NULL);
    while (!is_done && pthread_cond_wait(&condition, &mutex) == 0) {}
    pthread_cleanup_pop(1);
    return unused;
}

static void *join_other(void *other) { return join(*(pthread_t *)other); }

static void *read_clock(void *unused)
{
    pthread_setcanceltype(PTHREAD_CANCEL_ASYNCHRONOUS, NULL);
    while (time(NULL) > 0) {}
    return unused;
}

static void signal_and_await(pthread_t thread)
{
    const int before = handled;
    pthread_kill(thread, SIGUSR1);
    while (handled == before)
        usleep(1000);
    SHOW(pthread_equal(handled_by, thread) != 0);
}

static void locks(void)
{
    pthread_mutex_lock(&held);
    cancel("mutex", start(lock_mutex, "asynchronously"));
    pthread_t thread = start(lock_mutex, NULL);
    const pthread_t joiner = start(join_other, &thread);
    signal_and_await(thread);
    signal_and_await(joiner);
    pthread_mutex_unlock(&held);
    SHOW(join(joiner) == NULL);

    pthread_rwlock_wrlock(&rwlock);
    cancel("rwlock", start(lock_for_reading, NULL));
    cancel("clock", start(read_clock, NULL));
    cancel("condition", start(await_condition, NULL));
    thread = start(await_condition, NULL);
    signal_and_await(thread);
    pthread_mutex_lock(&mutex);
    SHOW(cleanups);
    is_done = 1;
    pthread_cond_signal(&condition);
    pthread_mutex_unlock(&mutex);
    join(thread);
}

static void *read_to_completion(void *unused)
{
    pthread_setcancelstate(PTHREAD_CANCEL_DISABLE, NULL);
    SHOW(read(empty[0], line, 1));
    pthread_setcancelstate(PTHREAD_CANCEL_ENABLE, NULL);
    SHOW(write(empty[1], "y", 1));
    return unused;
}

static void restarts(void)
{
    handle(SIGUSR1, note, SA_RESTART);
    const pthread_t thread = start(read_to_completion, NULL);
    signal_and_await(thread);
    pthread_cancel(thread);
    usleep(2000);
    SHOW(write(empty[1], "x", 1) == 1 && join(thread) == PTHREAD_CANCELED);
}

static void *unblock_and_sleep(void *unused)
{
    mask(SIG_UNBLOCK, SIGALRM);
    while (handled < 2)
        usleep(1000);
    return unused;
}

static void *accept_signal(void *unused)
{
    const sigset_t set = only(SIGALRM);
    SHOW(sigwaitinfo(&set, NULL));
    return unused;
}

static void process_signals(void)
{
    handle(SIGALRM, note, 0);
    mask(SIG_BLOCK, SIGALRM);
    pthread_t thread = start(unblock_and_sleep, NULL);
    kill(getpid(), SIGALRM);
    while (handled < 1)
        usleep(1000);
    ualarm(1000, 0);
    join(thread);
    SHOW(pthread_equal(handled_by, thread) != 0);
    thread = start(accept_signal, NULL);
    ualarm(1000, 0);
    join(thread);
}

static void post(union sigval value) { sem_post(value.sival_ptr); }

static void posix_timers(void)
{
    const struct itimerspec often = {{0, 1000000}, {0, 1000000}};
    const sigset_t set = only(SIGRTMIN);
    struct sigevent event = {.sigev_notify = SIGEV_SIGNAL, .sigev_signo = SIGRTMIN, .sigev_value.sival_int = 5};
    struct itimerspec value;
    siginfo_t info;
    timer_t timer;
    mask(SIG_BLOCK, SIGRTMIN);
    SHOW(timer_create(CLOCK_MONOTONIC, &(struct sigevent){.sigev_signo = 100}, &timer));
    SHOW(timer_create(CLOCK_REALTIME, &event, &timer));
    SHOW(timer_settime(timer, 0, &(struct itimerspec){.it_value.tv_nsec = -1}, NULL));
    SHOW(timer_settime(timer, TIMER_ABSTIME, &(struct itimerspec){.it_value.tv_sec = time(NULL) + 100}, NULL));
    SHOW(timer_settime(timer, 0, &often, &value) == 0 && value.it_value.tv_sec > 90 && value.it_value.tv_sec <= 100);
    usleep(20000);
    SHOW(sigwaitinfo(&set, &info) == SIGRTMIN && info.si_code == SI_TIMER && info.si_value.sival_int == 5);
    SHOW(timer_getoverrun(timer) >= 10);
    SHOW(timer_settime(timer, TIMER_ABSTIME, &(struct itimerspec){.it_value.tv_sec = 1}, NULL));
    SHOW(sigwaitinfo(&set, NULL) == SIGRTMIN);
    SHOW(timer_delete(timer));
    SHOW(timer_gettime(timer, &value));

    event = (struct sigevent){.sigev_notify = SIGEV_THREAD, .sigev_value.sival_ptr = &semaphore};
    event.sigev_notify_function = post;
    SHOW(timer_create(CLOCK_MONOTONIC, &event, &timer) == 0 && timer_settime(timer, 0, &often, NULL) == 0);
    SHOW(sem_wait(&semaphore) == 0 && sem_wait(&semaphore) == 0 && timer_delete(timer) == 0);
}

static void *read_line(void *unused) { return fgets(line, sizeof line, stream) ? unused : NULL; }

int main(void)
{
    if (pipe(empty) != 0 || pipe(full) != 0 || socketpair(AF_UNIX, SOCK_STREAM, 0, pair) != 0)
        abort();
    fill(full[1]);
    fill(pair[0]);
    stream = fdopen(empty[0], "r");
    sem_init(&semaphore, 0, 0);
    fcntl(open("lock", O_RDWR | O_CREAT, 0600), F_OFD_SETLK, &(struct flock){.l_type = F_WRLCK});
    locked = open("lock", O_RDWR);
    handle(SIGUSR1, note, 0);
    blocking_calls();
    locks();
    restarts();
    process_signals();
    posix_timers();
    // Neither a thread that waits in stdio nor a timer keeps the program from exiting.
    start(read_line, NULL);
    alarm(100);
    printf("the last line has no end");
}
