// Resource limits, with the rules for an unprivileged process. Only RLIMIT_NOFILE is enforced; the node's own limits
// on memory and time are set when the function is uploaded.
#define _GNU_SOURCE
#include <stdarg.h>
#include <stdbool.h>
#include <sys/resource.h>
#include <ulimit.h>
#include <unistd.h>

#include "../imports.h"
#include "../locked.h"
#include "../snapshot.h"
#include "errors.h"

// The size of the node's descriptor table.
#define MAX_DESCRIPTORS 1024
// The unit of ulimit.
#define BLOCK_SIZE 512

FAASM_IMPORT("descriptor_limit") int32_t host_descriptor_limit(uint32_t limit);

// Linkers before LLVM 16 do not define these.
extern char __stack_low __attribute__((weak)), __stack_high __attribute__((weak));

static struct {
    bool is_set;
    struct rlimit limit;
} limits[RLIM_NLIMITS];
LOCK(limits_lock);

static struct rlimit initial_limit(int resource)
{
    const rlim_t stack = (rlim_t)(&__stack_high - &__stack_low);
    switch (resource) {
    case RLIMIT_NOFILE:
        return (struct rlimit){MAX_DESCRIPTORS, MAX_DESCRIPTORS};
    case RLIMIT_STACK:
        return (struct rlimit){stack != 0 ? stack : RLIM_INFINITY, RLIM_INFINITY};
    case RLIMIT_CORE:
        return (struct rlimit){0, RLIM_INFINITY};
    case RLIMIT_MEMLOCK:
    case RLIMIT_NICE:
    case RLIMIT_RTPRIO:
        return (struct rlimit){0, 0};
    default:
        return (struct rlimit){RLIM_INFINITY, RLIM_INFINITY};
    }
}

int getrlimit(int resource, struct rlimit *limit)
{
    LOCKED(limits_lock);
    if (resource < 0 || resource >= RLIM_NLIMITS)
        return fail_with(EINVAL);
    *limit = limits[resource].is_set ? limits[resource].limit : initial_limit(resource);
    return 0;
}

int setrlimit(int resource, const struct rlimit *limit)
{
    LOCKED(limits_lock);
    struct rlimit current;
    if (getrlimit(resource, &current) != 0 || limit->rlim_cur > limit->rlim_max)
        return fail_with(EINVAL);
    if (limit->rlim_max > current.rlim_max)
        return fail_with(EPERM);
    if (resource == RLIMIT_NOFILE && status_of(-host_descriptor_limit((uint32_t)limit->rlim_cur)) != 0)
        return -1;
    limits[resource].limit = *limit;
    limits[resource].is_set = true;
    return 0;
}

// The host starts each call with the initial limit.
void faasm_restore_limits(void)
{
    if (limits[RLIMIT_NOFILE].is_set && host_descriptor_limit((uint32_t)limits[RLIMIT_NOFILE].limit.rlim_cur) != 0)
        __builtin_trap();
}

int prlimit(pid_t pid, int resource, const struct rlimit *limit, struct rlimit *old)
{
    LOCKED(limits_lock);
    struct rlimit current;
    if (pid != 0 && pid != getpid())
        return fail_with(ESRCH);
    if (getrlimit(resource, &current) != 0 || (limit != NULL && setrlimit(resource, limit) != 0))
        return -1;
    if (old != NULL)
        *old = current;
    return 0;
}

int getdtablesize(void)
{
    struct rlimit limit;
    getrlimit(RLIMIT_NOFILE, &limit);
    return (int)limit.rlim_cur;
}

long ulimit(int command, ...)
{
    struct rlimit limit;
    if (command == UL_SETFSIZE) {
        va_list arguments;
        va_start(arguments, command);
        const long blocks = va_arg(arguments, long);
        va_end(arguments);
        limit.rlim_cur = limit.rlim_max = blocks < 0 ? RLIM_INFINITY : (rlim_t)blocks * BLOCK_SIZE;
        if (setrlimit(RLIMIT_FSIZE, &limit) != 0)
            return -1;
    } else if (command != UL_GETFSIZE) {
        return fail_with(EINVAL);
    }
    getrlimit(RLIMIT_FSIZE, &limit);
    return limit.rlim_cur / BLOCK_SIZE > __LONG_MAX__ ? __LONG_MAX__ : (long)(limit.rlim_cur / BLOCK_SIZE);
}
