// Helpers for functions that report errors through errno.
#ifndef FAASM_SRC_POSIX_ERRORS_H
#define FAASM_SRC_POSIX_ERRORS_H

#include <errno.h>

// Sets errno and returns -1.
static inline int fail_with(int error)
{
    errno = error;
    return -1;
}

// Converts an error number, or 0 for success, to the result of a system call.
static inline int status_of(int error) { return error == 0 ? 0 : fail_with(error); }

#endif
