// The processors of a program: as many as it may run threads at once. Where a thread runs the node decides.
#include <errno.h>
#include <sched.h>
#include <string.h>
#include <sys/sysinfo.h>
#include <unistd.h>

#include "../imports.h"

// Some libcs have these.
#define WEAK __attribute__((weak))

#ifdef __wasm_atomics__
static int processors(void) { return host_thread_count(); }

// The C++ library asks the libc's sysconf too.
long __real_sysconf(int name);
long __wrap_sysconf(int name);

long __wrap_sysconf(int name)
{
    return name == _SC_NPROCESSORS_ONLN || name == _SC_NPROCESSORS_CONF ? processors() : __real_sysconf(name);
}
#else
static int processors(void) { return 1; }
#endif

WEAK int get_nprocs(void) { return processors(); }

WEAK int get_nprocs_conf(void) { return processors(); }

int sched_getcpu(void) { return 0; }

// How many of them a set of this size has room for.
static int within(size_t size) { return (size_t)processors() < size * 8 ? processors() : (int)size * 8; }

int sched_getaffinity(pid_t pid, size_t size, cpu_set_t *set)
{
    (void)pid;
    memset(set, 0, size);
    for (int processor = within(size); processor-- > 0;)
        CPU_SET(processor, set);
    return 0;
}

int sched_setaffinity(pid_t pid, size_t size, const cpu_set_t *set)
{
    (void)pid;
    for (int processor = within(size); processor-- > 0;)
        if (CPU_ISSET(processor, set))
            return 0;
    errno = EINVAL;
    return -1;
}
