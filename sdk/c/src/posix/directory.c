// Where paths begin, in place of the libc's own: the host has one folder open, which is the root. The libc begins in
// `/`; this takes it to where the host says that the program is. Linked into those programs that name files.
#include <errno.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "../snapshot.h"

// Weak, since some libcs may need their own for something else.
#define WEAK __attribute__((weak))
#define ROOT 3

// Tells the host that all paths are whole ones.
const char _faasm_begins_in_pwd = 1;

int __wasilibc_find_abspath(const char *path, const char **prefix, const char **relative);
int __wasilibc_find_relpath(const char *path, const char **prefix, char **relative, size_t length);
int __wasilibc_register_preopened_fd(int fd, const char *prefix);
void __wasilibc_populate_preopens(void);
void __wasilibc_reset_preopens(void);

WEAK int __wasilibc_find_abspath(const char *path, const char **prefix, const char **relative)
{
    path += strspn(path, "/");
    *prefix = "";
    *relative = *path == '\0' ? "." : path;
    return ROOT;
}

// Only asked by libcs that know no working directory: those that are linked with `chdir` do, as below.
WEAK int __wasilibc_find_relpath(const char *path, const char **prefix, char **relative,
                                 size_t length)
{
    (void)length;
    return __wasilibc_find_abspath(path, prefix, (const char **)relative);
}

WEAK int __wasilibc_register_preopened_fd(int fd, const char *prefix)
{
    (void)fd, (void)prefix;
    errno = ENOTSUP;
    return -1;
}

WEAK void __wasilibc_populate_preopens(void) {}

WEAK void __wasilibc_reset_preopens(void) {}

extern char *__wasilibc_cwd;

// While a snapshot is taken, the directory in which the program started. NULL afterwards, if the program has left it.
static char *initial_directory;
// The value of PWD in the snapshot.
static const char *saved_pwd;

// Behind the libc's own constructors, before the program's.
__attribute__((constructor(60))) static void begin_there(void)
{
    const char *directory = getenv("PWD");
    if (directory != NULL && strcmp(directory, "/") != 0 && chdir(directory) != 0)
        errno = 0;
    if (faasm_is_taking_snapshot() && (initial_directory = strdup(__wasilibc_cwd)) == NULL)
        abort();
}

void faasm_prepare_directory(void)
{
    saved_pwd = getenv("PWD");
    if (strcmp(initial_directory, __wasilibc_cwd) != 0) {
        free(initial_directory);
        initial_directory = NULL;
    }
}

// A call starts in its own directory, unless the initialization chose another.
void faasm_restore_directory(void)
{
    const char *const directory = initial_directory != NULL ? getenv("PWD") : NULL;
    if (directory == NULL || (saved_pwd != NULL && strcmp(directory, saved_pwd) == 0))
        return;
    // As without a snapshot, a call whose directory does not exist starts in the root.
    if (chdir(directory) != 0 && chdir("/") == 0)
        errno = 0;
}
