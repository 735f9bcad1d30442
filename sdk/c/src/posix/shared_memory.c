// Shared memory objects. They are files in /tmp, which is in memory and private to the instance.
#define _GNU_SOURCE
#include <fcntl.h>
#include <limits.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#include "errors.h"
#include "ipc_names.h"

#define DIRECTORY "/tmp/.shm/"
#define PATH_SIZE (sizeof DIRECTORY + NAME_MAX)

static int path_of(const char *name, char path[static PATH_SIZE])
{
    const int error = parse_ipc_name(&name, NAME_MAX);
    if (error == 0)
        strcpy(stpcpy(path, DIRECTORY), name);
    return error;
}

int shm_open(const char *name, int flags, mode_t mode)
{
    char path[PATH_SIZE];
    if (status_of(path_of(name, path)) != 0)
        return -1;
    if ((flags & O_CREAT) && mkdir(DIRECTORY, 0777) != 0 && errno != EEXIST)
        return -1;
    const int fd = open(path, flags | O_NOFOLLOW | O_CLOEXEC, mode);
    return fd < 0 && errno == EISDIR ? fail_with(EINVAL) : fd;
}

int shm_unlink(const char *name)
{
    char path[PATH_SIZE];
    const int error = path_of(name, path);
    return error != 0 ? fail_with(error == EINVAL ? ENOENT : error) : unlink(path);
}

// The name is only a label for debugging. Sealing and huge pages are not supported.
int memfd_create(const char *name, unsigned flags)
{
    (void)name;
    if ((flags & ~MFD_CLOEXEC) != 0)
        return fail_with(EINVAL);
    char path[] = "/tmp/.memfd-XXXXXX";
    const int fd = mkostemp(path, flags & MFD_CLOEXEC ? O_CLOEXEC : 0);
    if (fd < 0 || unlink(path) == 0)
        return fd;
    const int error = errno;
    close(fd);
    return fail_with(error);
}
