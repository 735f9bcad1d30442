// Keeps the libc of an actor consistent with its host, which changes whenever the actor wakes.
//
// Unlike the start from a snapshot, waking continues the same program, so no fork handler or restore hook runs.
#include <stdbool.h>
#include <stdlib.h>
#include <string.h>
#include <sysexits.h>
#include <wasi/api.h>

#include "snapshot.h"

#pragma weak faasm_prepare_arc4random
#pragma weak faasm_prepare_spinning
#pragma weak faasm_prepare_waits
#pragma weak faasm_restore_limits

// The variables that the latest host provided, or NULL before the first turn.
static char **given;

// Returns the list and its strings in one allocation.
static char **read_environment(void)
{
    size_t count, size;
    if (__wasi_environ_sizes_get(&count, &size) != 0)
        _Exit(EX_OSERR);
    char **const list = calloc((count + 1) * sizeof *list + size, 1);
    if (list == NULL || __wasi_environ_get((uint8_t **)list, (uint8_t *)(list + count + 1)) != 0)
        _Exit(EX_OSERR);
    return list;
}

static bool contains(char **list, const char *variable)
{
    for (; list != NULL && *list != NULL; list++)
        if (strcmp(*list, variable) == 0)
            return true;
    return false;
}

// Applies only what differs between the two hosts, such as a new secret, so that the program's own changes stay.
static void renew_environment(void)
{
    char **const current = read_environment();
    for (char **variable = given; variable != NULL && *variable != NULL; variable++) {
        if (!contains(current, *variable)) {
            (*variable)[strcspn(*variable, "=")] = '\0';
            unsetenv(*variable);
        }
    }
    for (char **variable = current; *variable != NULL; variable++) {
        if (contains(given, *variable))
            continue;
        // The copy is never freed, because the program may keep what getenv returns.
        char *const copy = strdup(*variable);
        if (copy == NULL || putenv(copy) != 0)
            _Exit(EX_OSERR);
    }
    free(given);
    given = current;
}

void faasm_begin_turn(void)
{
    if (given == NULL)
        given = read_environment();
    faasm_reset_input();
}

void faasm_wake_libc(void)
{
    CALL_IF_LINKED(faasm_prepare_waits);
    CALL_IF_LINKED(faasm_prepare_spinning);
    CALL_IF_LINKED(faasm_prepare_arc4random);
    CALL_IF_LINKED(faasm_restore_limits);
    renew_environment();
}
