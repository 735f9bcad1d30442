// Resource limits, configuration, scheduling, spawn attributes and shared memory.
#define _GNU_SOURCE
#include <fcntl.h>
#include <limits.h>
#include <pthread.h>
#include <sched.h>
#include <spawn.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <unistd.h>

#include "report.h"

static void limits(void)
{
    struct rlimit limit;
    SHOW_CALL(setrlimit(RLIMIT_CORE, &(struct rlimit){0, 0}));
    SHOW_CALL(setrlimit(RLIMIT_FSIZE, &(struct rlimit){1 << 24, 1 << 25}));
    SHOW_CALL(getrlimit(RLIMIT_FSIZE, &limit));
    SHOW(limit.rlim_cur + limit.rlim_max);
    SHOW_CALL(setrlimit(RLIMIT_FSIZE, &(struct rlimit){2, 1}));
    SHOW_CALL(getrlimit(RLIM_NLIMITS, &limit));
    SHOW_CALL(prlimit(0, RLIMIT_NOFILE, &(struct rlimit){20, 100}, &limit));
    SHOW(sysconf(_SC_OPEN_MAX));
    int last = -1;
    for (int fd; (fd = open(".", O_RDONLY)) >= 0;)
        last = fd;
    SHOW_ERROR(errno);
    SHOW(last);
    SHOW_CALL(dup2(0, 20));
    SHOW_CALL(setrlimit(RLIMIT_NOFILE, &(struct rlimit){100, 100}));
    SHOW(dup(0));
}

static void configuration(void)
{
    SHOW(PTHREAD_STACK_MIN % sysconf(_SC_PAGESIZE));
    SHOW(sysconf(_SC_THREAD_STACK_MIN) == PTHREAD_STACK_MIN && getpagesize() == sysconf(_SC_PAGESIZE));
    SHOW(sysconf(_SC_SEMAPHORES) + sysconf(_SC_THREADS) + sysconf(_SC_TIMERS) + sysconf(_SC_BARRIERS));
    SHOW(_POSIX_SEMAPHORES + _POSIX_MAPPED_FILES + _POSIX_SHARED_MEMORY_OBJECTS + _POSIX_MESSAGE_PASSING);
    SHOW(sysconf(_SC_SEM_VALUE_MAX) == SEM_VALUE_MAX);
    SHOW(sysconf(_SC_LINE_MAX));
    SHOW(sysconf(_SC_CLK_TCK));
    SHOW(sysconf(_SC_LEVEL1_DCACHE_LINESIZE) >= 0);
    SHOW_CALL(sysconf(-1));
    SHOW_CALL(sysconf(9999));
    SHOW(pathconf(".", _PC_PIPE_BUF) == PIPE_BUF);
    SHOW_CALL(pathconf("missing", _PC_NAME_MAX));
    SHOW_CALL(fpathconf(99, _PC_NAME_MAX));
    SHOW_CALL(pathconf(".", 999));
}

static void scheduling(void)
{
    struct sched_param parameters = {.sched_priority = 100};
    SHOW(sched_get_priority_min(SCHED_RR) + sched_get_priority_max(SCHED_FIFO) + sched_get_priority_max(SCHED_BATCH));
    SHOW_CALL(sched_get_priority_max(-1));
    SHOW_CALL(sched_setscheduler(0, SCHED_FIFO, &parameters));
    SHOW_CALL(sched_setscheduler(0, SCHED_OTHER, &parameters));
    SHOW_CALL(sched_getparam(INT_MAX, &parameters));
    SHOW_CALL(sched_getscheduler(-1));
    SHOW_ERROR(pthread_setschedparam(pthread_self(), 77, &parameters));
    SHOW_CALL(setpriority(PRIO_PROCESS, 0, 19));
    SHOW(nice(1));
    SHOW_CALL(getpriority(9, 0));
    cpu_set_t *const large = CPU_ALLOC(2000);
    CPU_ZERO_S(CPU_ALLOC_SIZE(2000), large);
    CPU_SET_S(1999, CPU_ALLOC_SIZE(2000), large);
    CPU_SET_S(5000, CPU_ALLOC_SIZE(2000), large);
    SHOW(CPU_COUNT_S(CPU_ALLOC_SIZE(2000), large));
    CPU_XOR_S(CPU_ALLOC_SIZE(2000), large, large, large);
    SHOW(CPU_ISSET_S(1999, CPU_ALLOC_SIZE(2000), large));
    CPU_FREE(large);
}

static void spawn_attributes(void)
{
    posix_spawnattr_t attributes;
    posix_spawn_file_actions_t actions;
    struct sched_param parameters = {.sched_priority = 7};
    sigset_t signals;
    short flags;
    int policy;
    pid_t group;
    posix_spawnattr_init(&attributes);
    sigemptyset(&signals);
    sigaddset(&signals, SIGUSR1);
    SHOW_ERROR(posix_spawnattr_setflags(&attributes, POSIX_SPAWN_SETSID | POSIX_SPAWN_SETSCHEDULER));
    SHOW_ERROR(posix_spawnattr_setflags(&attributes, 0x4000));
    SHOW_ERROR(posix_spawnattr_setpgroup(&attributes, 12));
    SHOW_ERROR(posix_spawnattr_setschedpolicy(&attributes, SCHED_RR));
    SHOW_ERROR(posix_spawnattr_setschedpolicy(&attributes, 99));
    SHOW_ERROR(posix_spawnattr_setschedparam(&attributes, &parameters));
    SHOW_ERROR(posix_spawnattr_setsigmask(&attributes, &signals));
    SHOW((posix_spawnattr_getflags(&attributes, &flags), flags));
    SHOW((posix_spawnattr_getpgroup(&attributes, &group), group));
    SHOW((posix_spawnattr_getschedpolicy(&attributes, &policy), policy));
    SHOW((posix_spawnattr_getschedparam(&attributes, &parameters), parameters.sched_priority));
    SHOW((posix_spawnattr_getsigdefault(&attributes, &signals), sigismember(&signals, SIGUSR1)));
    SHOW((posix_spawnattr_getsigmask(&attributes, &signals), sigismember(&signals, SIGUSR1)));
    posix_spawn_file_actions_init(&actions);
    SHOW_ERROR(posix_spawn_file_actions_addclose(&actions, -1));
    SHOW_ERROR(posix_spawn_file_actions_adddup2(&actions, 1, INT_MAX));
    SHOW_ERROR(posix_spawn_file_actions_addopen(&actions, 5, "file", O_RDONLY, 0));
    SHOW_ERROR(posix_spawn_file_actions_addchdir_np(&actions, "/"));
    SHOW_ERROR(posix_spawn_file_actions_destroy(&actions));
}

static void shared_memory(void)
{
    const size_t page = (size_t)sysconf(_SC_PAGESIZE);
    char name[64], text[8] = "";
    snprintf(name, sizeof name, "/faasm-test-%d", (int)getpid());
    SHOW_CALL(shm_open(name, O_RDWR, 0));
    SHOW_CALL(shm_open("/a/b", O_RDWR | O_CREAT, 0600));
    const int fd = shm_open(name, O_RDWR | O_CREAT | O_EXCL, 0600);
    SHOW_CALL(shm_open(name, O_RDWR | O_CREAT | O_EXCL, 0600));
    SHOW_CALL(ftruncate(fd, (off_t)(3 * page)));
    const int reader = shm_open(name, O_RDONLY, 0);
    SHOW_CALL(shm_unlink(name));
    SHOW_CALL(shm_unlink(name));
    SHOW_CALL((long)mmap(NULL, page, PROT_WRITE, MAP_SHARED, reader, 0));
    SHOW_CALL((long)mmap(NULL, page, PROT_READ, MAP_SHARED, reader, 1));
    char *const whole = mmap(NULL, 3 * page, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    strcpy(whole + page, "first");
    SHOW(pwrite(fd, "file", 5, (off_t)page + 100));
    const char *const part = mmap(NULL, page, PROT_READ, MAP_SHARED, reader, (off_t)page);
    close(fd);
    SHOW_TEXT(part);
    SHOW_TEXT(part + 100);
    strcpy(whole + page, "second");
    SHOW_TEXT(part);
    SHOW_CALL(munmap(whole, 3 * page));
    SHOW_TEXT(part);
    SHOW_CALL(munmap((void *)part, page));
    SHOW(pread(reader, text, 7, (off_t)page));
    SHOW_TEXT(text);
    const int memory = memfd_create("test", MFD_CLOEXEC);
    SHOW(write(memory, "abc", 4));
    SHOW_TEXT(mmap(NULL, 4, PROT_READ, MAP_PRIVATE, memory, 0));
}

int main(void)
{
    configuration();
    spawn_attributes();
    shared_memory();
    limits();
    scheduling();
}
