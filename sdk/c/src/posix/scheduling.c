// Scheduling policies and priorities, with the rules for an unprivileged process: real-time policies are not
// permitted, and the nice value can only grow. The node's scheduler does not use either.
#define _GNU_SOURCE
#include <sched.h>
#include <stdbool.h>
#include <sys/resource.h>
#include <unistd.h>

#include "errors.h"

// The interval at which the node preempts a running thread.
#define TIME_SLICE_NS 1000000

static _Thread_local int current_policy = SCHED_OTHER;
static int nice_value;

static bool is_real_time(int policy) { return policy == SCHED_FIFO || policy == SCHED_RR; }

static bool is_time_sharing(int policy)
{
    return policy == SCHED_OTHER || policy == SCHED_BATCH || policy == SCHED_IDLE;
}

static bool is_self(pid_t pid) { return pid == 0 || pid == getpid() || pid == gettid(); }

// The only other process that a program knows of is its parent.
static int check_process(pid_t pid) { return pid < 0 ? EINVAL : is_self(pid) || pid == getppid() ? 0 : ESRCH; }

int sched_get_priority_max(int policy)
{
    return is_real_time(policy) ? 99 : is_time_sharing(policy) ? 0 : fail_with(EINVAL);
}

int sched_get_priority_min(int policy)
{
    return is_real_time(policy) ? 1 : is_time_sharing(policy) ? 0 : fail_with(EINVAL);
}

int sched_getscheduler(pid_t pid)
{
    return status_of(check_process(pid)) != 0 ? -1 : is_self(pid) ? current_policy : SCHED_OTHER;
}

int sched_setscheduler(pid_t pid, int policy, const struct sched_param *parameters)
{
    if (status_of(parameters == NULL ? EINVAL : check_process(pid)) != 0)
        return -1;
    const int min = sched_get_priority_min(policy), max = sched_get_priority_max(policy);
    if (min < 0 || parameters->sched_priority < min || parameters->sched_priority > max)
        return fail_with(EINVAL);
    if (is_real_time(policy) || !is_self(pid))
        return fail_with(EPERM);
    current_policy = policy;
    return 0;
}

int sched_getparam(pid_t pid, struct sched_param *parameters)
{
    if (status_of(parameters == NULL ? EINVAL : check_process(pid)) != 0)
        return -1;
    parameters->sched_priority = 0;
    return 0;
}

int sched_setparam(pid_t pid, const struct sched_param *parameters)
{
    return sched_setscheduler(pid, current_policy, parameters);
}

int sched_rr_get_interval(pid_t pid, struct timespec *slice)
{
    if (status_of(check_process(pid)) != 0)
        return -1;
    *slice = (struct timespec){.tv_nsec = TIME_SLICE_NS};
    return 0;
}

int getcpu(unsigned *cpu, unsigned *node)
{
    if (cpu != NULL)
        *cpu = 0;
    if (node != NULL)
        *node = 0;
    return 0;
}

static int check_target(int which, id_t who)
{
    if (which != PRIO_PROCESS && which != PRIO_PGRP && which != PRIO_USER)
        return EINVAL;
    return (which == PRIO_USER ? who == 0 || who == getuid() : is_self((pid_t)who)) ? 0 : ESRCH;
}

int getpriority(int which, id_t who) { return status_of(check_target(which, who)) != 0 ? -1 : nice_value; }

int setpriority(int which, id_t who, int priority)
{
    if (status_of(check_target(which, who)) != 0)
        return -1;
    if (priority < nice_value)
        return fail_with(EACCES);
    nice_value = priority < PRIO_MAX ? priority : PRIO_MAX - 1;
    return 0;
}

int nice(int increment)
{
    if (increment < 0)
        return fail_with(EPERM);
    setpriority(PRIO_PROCESS, 0, increment < PRIO_MAX ? nice_value + increment : PRIO_MAX);
    return nice_value;
}
