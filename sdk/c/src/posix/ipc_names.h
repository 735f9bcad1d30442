// The names of shared memory objects, semaphores and message queues.
#ifndef FAASM_SRC_POSIX_IPC_NAMES_H
#define FAASM_SRC_POSIX_IPC_NAMES_H

#include <errno.h>
#include <string.h>

// Removes the leading slashes from a name. Returns 0, EINVAL or ENAMETOOLONG.
static inline int parse_ipc_name(const char **name, size_t max_length)
{
    *name += strspn(*name, "/");
    if (**name == '\0' || strchr(*name, '/') != NULL)
        return EINVAL;
    return strlen(*name) > max_length ? ENAMETOOLONG : 0;
}

#endif
