// What programs ask about the machine: times, limits, memory, names.
#define _GNU_SOURCE
#include <errno.h>
#include <limits.h>
#include <malloc.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/sysinfo.h>
#include <sys/utsname.h>
#include <time.h>
#include <unistd.h>

#define PAGE 65536
// Some libcs have these.
#define WEAK __attribute__((weak))

static int refuse(int error)
{
    errno = error;
    return -1;
}

int getrusage(int who, struct rusage *usage)
{
    memset(usage, 0, sizeof *usage);
    if (who == RUSAGE_CHILDREN)
        return 0;
    if (who != RUSAGE_SELF && who != RUSAGE_THREAD)
        return refuse(EINVAL);
    struct timespec used;
    if (clock_gettime(who == RUSAGE_SELF ? CLOCK_PROCESS_CPUTIME_ID : CLOCK_THREAD_CPUTIME_ID, &used) != 0)
        return -1;
    usage->ru_utime = (struct timeval){used.tv_sec, used.tv_nsec / 1000};
    usage->ru_maxrss = (long)(__builtin_wasm_memory_size(0) * (PAGE / 1024));
    return 0;
}

void sync(void) {}

int syncfs(int fd)
{
    (void)fd;
    return 0;
}

int getloadavg(double *loads, int count)
{
    (void)loads, (void)count;
    return -1;
}

void *memalign(size_t alignment, size_t size)
{
    void *memory = NULL;
    if (alignment < sizeof(void *))
        alignment = sizeof(void *);
    int error = posix_memalign(&memory, alignment, size);
    if (error != 0)
        errno = error;
    return error == 0 ? memory : NULL;
}

void *valloc(size_t size) { return memalign(PAGESIZE, size); }

void *pvalloc(size_t size)
{
    return size > SIZE_MAX - PAGESIZE ? NULL : valloc((size + PAGESIZE - 1) / PAGESIZE * PAGESIZE);
}

struct mallinfo mallinfo(void)
{
    struct mallinfo info = {0};
    info.arena = info.uordblks = (int)(__builtin_wasm_memory_size(0) * PAGE);
    return info;
}

int mallopt(int parameter, int value)
{
    (void)parameter, (void)value;
    return 1;
}

int malloc_trim(size_t keep)
{
    (void)keep;
    return 0;
}

int mlock(const void *address, size_t length)
{
    (void)address, (void)length;
    return refuse(EPERM);
}

int munlock(const void *address, size_t length)
{
    (void)address, (void)length;
    return 0;
}

int mlockall(int flags)
{
    (void)flags;
    return refuse(EPERM);
}

int munlockall(void) { return 0; }

long gethostid(void) { return 0; }

// The node's name, which the host has put there.
int gethostname(char *name, size_t size)
{
    const char *node = getenv("HOSTNAME");
    node = node != NULL ? node : "localhost";
    if (strlen(node) >= size)
        return refuse(ENAMETOOLONG);
    strcpy(name, node);
    return 0;
}

// What a configure script looks for, which includes no header.
WEAK int plain_gethostname(char *name, size_t size) __asm__("gethostname");
int plain_gethostname(char *name, size_t size) { return gethostname(name, size); }

// The libc's own is what the header's macro stands before.
#undef uname
int faasm_uname(struct utsname *name)
{
    int error = uname(name);
    if (error == 0)
        gethostname(name->nodename, sizeof name->nodename);
    return error;
}

// The memory that a rank can have, in pages.
int sysinfo(struct sysinfo *info)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    memset(info, 0, sizeof *info);
    info->uptime = (unsigned long)now.tv_sec;
    info->totalram = (unsigned long)faasm_sysconf(_SC_PHYS_PAGES);
    info->freeram = (unsigned long)faasm_sysconf(_SC_AVPHYS_PAGES);
    info->mem_unit = PAGESIZE;
    info->procs = 1;
    return 0;
}

char *secure_getenv(const char *name) { return getenv(name); }
