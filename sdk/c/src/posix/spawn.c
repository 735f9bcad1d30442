// The attributes and file actions of posix_spawn. No process can be created, so actions are validated but not stored.
#define _GNU_SOURCE
#include <errno.h>
#include <spawn.h>
#include <unistd.h>

#pragma clang diagnostic ignored "-Wunused-parameter"

#define ALL_FLAGS                                                                                 \
    (POSIX_SPAWN_RESETIDS | POSIX_SPAWN_SETPGROUP | POSIX_SPAWN_SETSIGDEF | POSIX_SPAWN_SETSIGMASK | \
     POSIX_SPAWN_SETSCHEDPARAM | POSIX_SPAWN_SETSCHEDULER | POSIX_SPAWN_USEVFORK | POSIX_SPAWN_SETSID)

int posix_spawnattr_init(posix_spawnattr_t *attributes)
{
    *attributes = (posix_spawnattr_t){0};
    return 0;
}

int posix_spawnattr_destroy(posix_spawnattr_t *attributes) { return 0; }

#define ATTRIBUTE(name, type, parameter, new_value, is_valid)                                     \
    int posix_spawnattr_set##name(posix_spawnattr_t *attributes, parameter)                       \
    {                                                                                             \
        if (!(is_valid))                                                                          \
            return EINVAL;                                                                        \
        attributes->__##name = new_value;                                                         \
        return 0;                                                                                 \
    }                                                                                             \
    int posix_spawnattr_get##name(const posix_spawnattr_t *attributes, type *value)               \
    {                                                                                             \
        *value = attributes->__##name;                                                            \
        return 0;                                                                                 \
    }
ATTRIBUTE(flags, short, short flags, flags, (flags & ~ALL_FLAGS) == 0)
ATTRIBUTE(pgroup, pid_t, pid_t group, group, 1)
ATTRIBUTE(schedpolicy, int, int policy, policy, policy == SCHED_OTHER || policy == SCHED_FIFO || policy == SCHED_RR)
ATTRIBUTE(schedparam, struct sched_param, const struct sched_param *parameters, *parameters, 1)
ATTRIBUTE(sigdefault, sigset_t, const sigset_t *signals, *signals, 1)
ATTRIBUTE(sigmask, sigset_t, const sigset_t *signals, *signals, 1)

static int check_descriptor(int fd) { return fd >= 0 && fd < getdtablesize() ? 0 : EBADF; }

int posix_spawn_file_actions_init(posix_spawn_file_actions_t *actions)
{
    *actions = (posix_spawn_file_actions_t){0};
    return 0;
}

int posix_spawn_file_actions_destroy(posix_spawn_file_actions_t *actions) { return 0; }

int posix_spawn_file_actions_addopen(posix_spawn_file_actions_t *__restrict actions, int fd,
                                     const char *__restrict path, int flags, mode_t mode)
{
    return check_descriptor(fd);
}

int posix_spawn_file_actions_adddup2(posix_spawn_file_actions_t *actions, int fd, int new_fd)
{
    return check_descriptor(fd) != 0 ? EBADF : check_descriptor(new_fd);
}

int posix_spawn_file_actions_addclose(posix_spawn_file_actions_t *actions, int fd) { return check_descriptor(fd); }

int posix_spawn_file_actions_addclosefrom_np(posix_spawn_file_actions_t *actions, int fd)
{
    return check_descriptor(fd);
}

int posix_spawn_file_actions_addchdir_np(posix_spawn_file_actions_t *__restrict actions, const char *__restrict path)
{
    return 0;
}

int posix_spawn_file_actions_addfchdir_np(posix_spawn_file_actions_t *actions, int fd) { return 0; }

int posix_spawn_file_actions_addtcsetpgrp_np(posix_spawn_file_actions_t *actions, int fd)
{
    return check_descriptor(fd);
}
