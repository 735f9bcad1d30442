// A subset of the POSIX shell and its file utilities. WebAssembly programs cannot start processes, but commands are
// standard Fortran's only way to create a directory, or to copy or list files.
#ifndef FAASM_FORTRAN_SHELL_H
#define FAASM_FORTRAN_SHELL_H

#include <stdbool.h>
#include <stddef.h>

#include "support.h"

// A shell's status for a command that it cannot find.
enum { UNSUPPORTED_COMMAND = 127 };

struct command {
    // The name and the arguments, followed by a null pointer.
    char **words;
    int output, errors;
};

// Runs a command line and returns its exit status. If it has an unsupported part, nothing runs, and stderr names it.
int faasm_fortran_run_line(const char *line);
// Returns the first word that is not supported, an empty string if one is missing, or null.
const char *faasm_fortran_check_command(const struct command *command);
// Runs a command that has passed the check, and returns its exit status.
int faasm_fortran_run_command(const struct command *command);

static inline void *allocated(void *memory)
{
    if (memory == NULL)
        fail("out of memory for a command line");
    return memory;
}

#endif
