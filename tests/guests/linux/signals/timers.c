// Timers interrupt the blocking calls of a program without threads. It ends by the default action of SIGALRM.
#include "observe.h"

#include <sched.h>
#include <semaphore.h>
#include <setjmp.h>

static volatile sig_atomic_t ticks;
static int ends[2], held;
static sem_t semaphore;
static sigjmp_buf back;

static void count(int number) { ticks += number != 0; }

// A repeating timer cannot be missed by a call that starts late.
static void repeat(int which, int us) { setitimer(which, &(struct itimerval){{0, us}, {0, us}}, NULL); }

static void restart_with(void (*handler)(int), int flags)
{
    repeat(ITIMER_REAL, 0);
    ticks = 0;
    handle(SIGALRM, handler, flags);
    repeat(ITIMER_REAL, 5000);
}

static void settings(void)
{
    struct itimerval value = {{3, 0}, {100, 0}};
    SHOW(alarm(1000));
    SHOW(alarm(0) > 990);
    SHOW(alarm(0));
    SHOW(setitimer(ITIMER_REAL, &value, NULL));
    SHOW(getitimer(ITIMER_REAL, &value) == 0 && value.it_interval.tv_sec == 3 && value.it_value.tv_sec > 90);
    SHOW(alarm(0) > 90);
    SHOW(getitimer(7, &value));
    SHOW(setitimer(ITIMER_REAL, &(struct itimerval){.it_value.tv_usec = 1000000}, NULL));
}

static void interrupted_calls(void)
{
    int full[2], pair[2];
    char byte;
    struct timespec left = {0};
    const sigset_t other = only(SIGUSR1);
    const int second = open("lock", O_RDWR);
    if (pipe(full) != 0 || socketpair(AF_UNIX, SOCK_STREAM, 0, pair) != 0)
        abort();
    fill(full[1]);
    fill(pair[0]);
    flock(held, LOCK_EX);
    fcntl(held, F_OFD_SETLK, &(struct flock){.l_type = F_WRLCK});
    restart_with(count, 0);
    SHOW(read(ends[0], &byte, 1));
    SHOW(write(full[1], "x", 1));
    SHOW(recv(pair[0], &byte, 1, 0));
    SHOW(send(pair[0], "x", 1, 0));
    SHOW(sem_wait(&semaphore));
    SHOW(flock(second, LOCK_EX));
    SHOW(fcntl(second, F_SETLKW, &(struct flock){.l_type = F_WRLCK}));
    FILE *const stream = fdopen(ends[0], "r");
    SHOW(fgetc(stream));

    // SA_RESTART does not apply to these.
    restart_with(count, SA_RESTART);
    SHOW(pause());
    SHOW(sleep(100) > 90);
    SHOW(usleep(900000000));
    SHOW(nanosleep(&(struct timespec){100, 0}, &left));
    SHOW(left.tv_sec > 90 && left.tv_sec <= 100);
    SHOW_ERROR(clock_nanosleep(CLOCK_REALTIME, TIMER_ABSTIME, &(struct timespec){time(NULL) + 100, 0}, NULL));
    SHOW(poll(&(struct pollfd){ends[0], POLLIN, 0}, 1, -1));
    SHOW(select(0, NULL, NULL, NULL, NULL));
    SHOW(sigwaitinfo(&other, NULL));
    SHOW(sem_timedwait(&semaphore, &(struct timespec){time(NULL) + 100, 0}));
    setsockopt(pair[0], SOL_SOCKET, SO_RCVTIMEO, &(struct timeval){100, 0}, sizeof(struct timeval));
    SHOW(read(pair[0], &byte, 1));
}

static void write_third(int number)
{
    if (++ticks == 3 && write(ends[1], "x", 1) != 1)
        _exit(number);
}

static void post_third(int number)
{
    if (++ticks == 3 && sem_post(&semaphore) != 0)
        _exit(number);
}

static void unlock_third(int number)
{
    if (++ticks == 3 && flock(held, LOCK_UN) != 0)
        _exit(number);
}

static void restarted_calls(void)
{
    char byte;
    restart_with(write_third, SA_RESTART);
    SHOW(read(ends[0], &byte, 1));
    restart_with(post_third, SA_RESTART);
    SHOW(sem_wait(&semaphore));
    restart_with(unlock_third, SA_RESTART);
    SHOW(flock(open("lock", O_RDWR), LOCK_EX));

    // Signals that are ignored or blocked interrupt nothing.
    restart_with(SIG_IGN, 0);
    SHOW(usleep(20000));
    mask(SIG_BLOCK, SIGALRM);
    restart_with(count, 0);
    SHOW(poll(NULL, 0, 20));
    SHOW(ticks);
    const sigset_t set = only(SIGALRM);
    SHOW(sigwaitinfo(&set, NULL));
    SHOW(sigwaitinfo(&set, NULL));
    mask(SIG_UNBLOCK, SIGALRM);
}

static void jump(int number)
{
    repeat(ITIMER_REAL, 0);
    siglongjmp(back, number);
}

static void jumps(void)
{
    char byte;
    for (volatile int turn = 0; turn < 2; turn++) {
        if (sigsetjmp(back, 1) == 0) {
            restart_with(jump, SA_RESTART);
            SHOW(read(ends[0], &byte, 1));
        }
        SHOW(is_blocked(SIGALRM));
    }
}

static void polling_loops(void)
{
    restart_with(count, 0);
    while (ticks < 2)
        time(NULL);
    while (ticks < 4)
        sched_yield();
    repeat(ITIMER_REAL, 0);
    ticks = 0;
    handle(SIGPROF, count, 0);
    repeat(ITIMER_PROF, 5000);
    while (ticks < 2)
        clock();
    repeat(ITIMER_PROF, 0);
}

int main(void)
{
    held = open("lock", O_RDWR | O_CREAT, 0600);
    if (held < 0 || pipe(ends) != 0 || sem_init(&semaphore, 0, 0) != 0)
        abort();
    settings();
    interrupted_calls();
    restarted_calls();
    jumps();
    polling_loops();
    fflush(stdout);
    signal(SIGALRM, SIG_DFL);
    ualarm(1000, 0);
    sleep(100);
}
