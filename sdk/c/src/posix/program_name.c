// The variables that hold the program's name. The libc declares them, but never sets them. This file is linked only
// into programs that use one of them.
#include <stdlib.h>
#include <string.h>
#include <sysexits.h>
#include <wasi/api.h>

#include "../snapshot.h"

// Weak, because the libc defines them too, in an object that may be linked for another reason.
__attribute__((weak)) char *program_invocation_name;
__attribute__((weak)) char *program_invocation_short_name;
__attribute__((weak)) char *__progname;
__attribute__((weak)) char *__progname_full;

static char *name;

// Runs after the heap has been claimed, and before the program's constructors. It reads its own copy of the
// arguments, because the libc reads them only for a main that takes them.
__attribute__((constructor(50))) static void set_program_name(void)
{
    size_t count, size;
    if (__wasi_args_sizes_get(&count, &size) != 0)
        _Exit(EX_OSERR);
    uint8_t **const pointers = malloc(count * sizeof *pointers + size + 1);
    if (pointers == NULL || __wasi_args_get(pointers, (uint8_t *)(pointers + count)) != 0)
        _Exit(EX_OSERR);
    name = strdup(count > 0 ? (char *)pointers[0] : "");
    free(pointers);
    if (name == NULL)
        _Exit(EX_OSERR);
    char *const slash = strrchr(name, '/');
    program_invocation_name = __progname_full = name;
    program_invocation_short_name = __progname = slash != NULL ? slash + 1 : name;
}

// Keeps a name that the initialization has assigned.
void faasm_restore_program_name(void)
{
    const char *const slash = strrchr(name, '/');
    const char *const short_name = slash != NULL ? slash + 1 : name;
    if (program_invocation_name == name && __progname_full == name && program_invocation_short_name == short_name &&
        __progname == short_name)
        set_program_name();
}
