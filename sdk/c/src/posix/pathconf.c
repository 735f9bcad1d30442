// The limits of files, which are the same everywhere.
#define _GNU_SOURCE
#include <limits.h>
#include <sys/stat.h>
#include <unistd.h>

#include "errors.h"

static long file_limit(int name)
{
    switch (name) {
    case _PC_LINK_MAX:
        return _POSIX_LINK_MAX;
    case _PC_MAX_CANON:
        return MAX_CANON;
    case _PC_MAX_INPUT:
        return MAX_INPUT;
    case _PC_NAME_MAX:
        return NAME_MAX;
    case _PC_PATH_MAX:
        return PATH_MAX;
    case _PC_PIPE_BUF:
        return PIPE_BUF;
    case _PC_FILESIZEBITS:
        return FILESIZEBITS;
    case _PC_VDISABLE:
        return _POSIX_VDISABLE;
    case _PC_CHOWN_RESTRICTED:
    case _PC_NO_TRUNC:
    case _PC_SYNC_IO:
    case _PC_ASYNC_IO:
    case _PC_2_SYMLINKS:
        return 1;
    case _PC_REC_MIN_XFER_SIZE:
    case _PC_REC_XFER_ALIGN:
    case _PC_ALLOC_SIZE_MIN:
        return PAGESIZE;
    default:
        return name >= 0 && name < _PC_2_SYMLINKS ? -1 : fail_with(EINVAL);
    }
}

long pathconf(const char *path, int name)
{
    struct stat status;
    return stat(path, &status) == 0 ? file_limit(name) : -1;
}

long fpathconf(int fd, int name)
{
    struct stat status;
    return fstat(fd, &status) == 0 ? file_limit(name) : -1;
}
