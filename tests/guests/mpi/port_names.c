/* Names of POSIX and GNU that programs for a workstation use: each links, and does what it can or
   fails by errno. */
#define _GNU_SOURCE
#include "check.h"

#include <arpa/inet.h>
#include <dirent.h>
#include <dlfcn.h>
#include <err.h>
#include <errno.h>
#include <error.h>
#include <execinfo.h>
#include <fcntl.h>
#include <fenv.h>
#include <ftw.h>
#include <grp.h>
#include <ifaddrs.h>
#include <libintl.h>
#include <linux/limits.h>
#include <locale.h>
#include <math.h>
#include <mqueue.h>
#include <net/if.h>
#include <netdb.h>
#include <netinet/tcp.h>
#include <pthread.h>
#include <pwd.h>
#include <sched.h>
#include <signal.h>
#include <spawn.h>
#include <sys/auxv.h>
#include <sys/cdefs.h>
#include <sys/file.h>
#include <sys/mman.h>
#include <sys/msg.h>
#include <sys/prctl.h>
#include <sys/random.h>
#include <sys/resource.h>
#include <sys/sem.h>
#include <sys/shm.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/syscall.h>
#include <sys/sysinfo.h>
#include <sys/time.h>
#include <sys/unistd.h>
#include <sys/vfs.h>
#include <sys/wait.h>
#include <syslog.h>
#include <termios.h>
#include <time.h>
#include <ucontext.h>
#include <ulimit.h>
#include <unistd.h>
#include <wordexp.h>

/* What is only linked: a program may have it on ways that it never goes. */
static const void *const linked[] = {
    execl, execle, execlp, execv, execve, execvp, execvpe, fexecve, vfork, daemon, pipe, pipe2,
    dup, dup2, dup3, posix_spawn, posix_spawnp, posix_spawn_file_actions_init, wait3, wait4,
    setsid, nice, setreuid, setregid, getgrgid_r, getgrent, getpwent, getpwnam_r, getpass,
    ttyname_r, tcsetpgrp, socketpair, connect, bind, listen, accept, getsockname, getpeername,
    setsockopt, getsockopt, send, recv, sendto, recvfrom, sendmsg, recvmsg, shutdown,
    gethostbyaddr, gethostbyname_r, getnameinfo, getservbyname, getprotobyname, herror,
    inet_ntoa, inet_addr, getifaddrs, freeifaddrs, if_nametoindex, shmat, shmdt, shmctl, semget,
    semop, semctl, msgget, msgsnd, msgrcv, msgctl, mq_send, mq_receive, ftok, memfd_create,
    mremap, mincore, mlockall, shm_open, tcsetattr, tcflush, cfmakeraw, timer_settime,
    clock_settime, settimeofday, setitimer, ualarm, statfs, fstatfs, fstatvfs, ulimit,
    setcontext, makecontext, swapcontext, backtrace_symbols_fd, wordfree, dlclose, dladdr,
    dlsym, pthread_exit, pthread_cancel, pthread_join, pthread_attr_setschedparam,
    pthread_getschedparam, pthread_attr_getstacksize, pthread_attr_getguardsize,
    pthread_attr_getstack, pthread_getattr_np, pthread_condattr_getclock,
    pthread_mutexattr_setrobust, pthread_mutex_consistent, pthread_yield,
    pthread_barrierattr_init, sched_setscheduler, sched_get_priority_max, sigqueue, sigwait,
    sigtimedwait, sighold, sigblock, killpg, verr, vwarn, err, errx, error_at_line, vsyslog,
    flock, lockf, fallocate, posix_fallocate, posix_fadvise, fchmodat, fchownat, lchown, mknod,
    mkfifo, canonicalize_file_name, getwd, tempnam, mkostemps, erand48_r, mrand48_r,
    setpriority, setrlimit, getlogin_r, sethostname, gethostid, syncfs, chroot, fchdir,
    euidaccess, getdtablesize, getcpu,
};

static int by_column(const void *one, const void *other, void *column)
{
    const double *left = one, *right = other;
    int at = *(int *)column;
    return (left[at] > right[at]) - (left[at] < right[at]);
}

/* What programs compare with results of a workstation: its random numbers, its order of equals. */
static int by_key(const void *one, const void *other) { return *(int *)one - *(int *)other; }

static void as_glibc(void)
{
    srandom(1);
    CHECK(random() == 1804289383 && rand() == 846930886);
    unsigned seed = 7;
    CHECK(rand_r(&seed) == 1187592820 && seed == 712265938);
    char small[64];
    initstate(5, small, sizeof small);
    CHECK(random() == 256049136);
    struct {
        int key, place;
    } items[1000];
    for (int at = 0; at < 1000; at++)
        items[at].key = at * 7 % 10, items[at].place = at;
    qsort(items, 1000, sizeof items[0], by_key);
    for (int at = 1; at < 1000; at++)
        CHECK(items[at - 1].key * 1000 + items[at - 1].place < items[at].key * 1000 + items[at].place);
}

static int files_seen;
static int sees(const char *path, const struct stat *about, int type)
{
    files_seen += type == FTW_F && about->st_size == 3 && strstr(path, "seen") != NULL;
    return 0;
}

static void tools(void)
{
    double rows[3][2] = {{1, 9}, {2, 7}, {3, 8}};
    int column = 1;
    qsort_r(rows, 3, sizeof rows[0], by_column, &column);
    CHECK(rows[0][0] == 2 && rows[1][0] == 3 && rows[2][0] == 1);
    char bytes[1000] = {0};
    CHECK(getrandom(bytes, sizeof bytes, 0) == sizeof bytes);
    int zeros = 0;
    for (size_t at = 0; at < sizeof bytes; at++)
        zeros += bytes[at] == 0;
    CHECK(zeros < 100);
    struct drand48_data state;
    double drawn;
    srand48(7);
    srand48_r(7, &state);
    drand48_r(&state, &drawn);
    CHECK(drawn == drand48());
    CHECK(strcmp(gettext("as it is"), "as it is") == 0 && *(char *)rawmemchr("abc", 'c') == 'c');
    flockfile(stdout);
    funlockfile(stdout);
}

static void files(void)
{
    char name[] = "seenXXXXXX.txt";
    int fd = mkstemps(name, 4);
    CHECK(fd >= 0 && write(fd, "abc", 3) == 3 && flock(fd, LOCK_EX) == 0);
    CHECK(lockf(fd, F_LOCK, 0) == 0 && fchmod(fd, 0644) == 0 && close(fd) == 0);
    CHECK(chmod(name, 0600) == 0 && chmod("not there", 0600) == -1 && errno == ENOENT);
    CHECK(ftw(".", sees, 8) == 0 && files_seen == 1);
    struct dirent entry, *found = &entry;
    int entries = 0;
    DIR *folder = opendir(".");
    while (readdir_r(folder, &entry, &found) == 0 && found != NULL)
        entries += found == &entry && strcmp(entry.d_name, name) == 0;
    CHECK(closedir(folder) == 0 && entries == 1 && unlink(name) == 0);
    struct statvfs room;
    CHECK(statvfs(".", &room) == 0 && room.f_bavail > 0);
}

/* Each fails and says why. */
static void refusals(void)
{
    void *frames[8];
    struct termios terminal;
    wordexp_t words;
    ucontext_t context;
    struct addrinfo *addresses;
    CHECK(backtrace(frames, 8) == 0);
    CHECK(dlopen("libnone.so", RTLD_NOW) == NULL && dlerror() != NULL && dlerror() == NULL);
    CHECK(tcgetattr(0, &terminal) == -1 && errno == ENOTTY);
    CHECK(listen(0, 1) == -1 && errno == ENOTSOCK);
    CHECK(shmget(IPC_PRIVATE, 100, IPC_CREAT) == -1 && errno == ENOSYS);
    CHECK(getcontext(&context) == -1 && wordexp("~", &words, 0) == WRDE_NOSPACE);
    CHECK(getaddrinfo("no name", "80", NULL, &addresses) != 0 && gai_strerror(EAI_NONAME)[0] != '\0');
    CHECK(mq_open("/x", O_RDWR) == (mqd_t)-1 && prctl(PR_SET_NAME, "x") == -1);
}

static void machine(void)
{
    struct sysinfo info;
    CHECK(sysinfo(&info) == 0 && info.mem_unit * (double)info.totalram > 1e9);
    CHECK(get_nprocs() == 1 && syscall(SYS_gettid) == getpid() && gettid() == getpid());
    CHECK(getauxval(AT_HWCAP) == 0 && getgrgid(getgid()) != NULL && PATH_MAX >= 4096);
    struct passwd user, *found;
    char room[100];
    CHECK(getpwuid_r(getuid(), &user, room, sizeof room, &found) == 0 && found == &user);
    gid_t groups[4];
    CHECK(getgroups(4, groups) == 1 && groups[0] == getgid());
    CHECK(feenableexcept(FE_DIVBYZERO | FE_INVALID) == -1 && fedisableexcept(FE_INVALID) == 0);
    CHECK(fesetround(FE_UPWARD) != 0 && fegetround() == FE_TONEAREST);
    sigset_t set;
    CHECK(sigemptyset(&set) == 0 && sigaddset(&set, SIGTERM) == 0 && sigismember(&set, SIGTERM));
    CHECK(!sigismember(&set, SIGUSR1) && setlocale(LC_ALL, "") != NULL);
}

int main(int argc, char **argv, char **environment)
{
    CHECK(environment != NULL && environment[0] != NULL);
    MPI_Init(&argc, &argv);
    for (size_t at = 0; at < sizeof linked / sizeof linked[0]; at++)
        CHECK(linked[at] != NULL);
    tools();
    as_glibc();
    files();
    refusals();
    machine();
    openlog("named", LOG_PID, LOG_USER);
    syslog(LOG_ERR, "%d of the log", 1);
    warnx("warned of %s", "that");
    error(0, ENOENT, "failed at %d", 2);
    MPI_Finalize();
    return 0;
}
