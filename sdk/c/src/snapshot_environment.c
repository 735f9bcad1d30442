// The environment of a call that starts from a snapshot.
//
// It is a three-way merge: what the initialization set or removed stays so, unless the call has another value for that
// variable than the initialization was given. The old strings are never freed, because the program may point to them.
#include <stdbool.h>
#include <stdlib.h>
#include <string.h>
#include <sysexits.h>
#include <wasi/api.h>

#include "snapshot.h"

// The value of __wasilibc_environ until the libc reads the environment.
#define UNREAD ((char **)-1)

// These exist only in a program that uses its environment.
extern char **__wasilibc_environ __attribute__((weak));
void __wasilibc_initialize_environ(void) __attribute__((weak));
void __wasilibc_maybe_reinitialize_environ_eagerly(void) __attribute__((weak));

// A variable that the initialization changed, as NAME=value. One of the two is NULL if it was added or removed.
struct Change {
    char *before, *after;
};

static struct Change *changes;
static size_t change_count;
static bool was_read;

static void *allocate(size_t size)
{
    void *const memory = malloc(size);
    if (memory == NULL)
        _Exit(EX_OSERR);
    return memory;
}

static size_t length_of(char **list)
{
    size_t length = 0;
    while (list[length] != NULL)
        length++;
    return length;
}

// Returns the entry with the same name as `variable`, or the end of the list.
static char **find(char **list, const char *variable)
{
    for (; *list != NULL; list++) {
        size_t at = 0;
        while (variable[at] != '=' && variable[at] != '\0' && variable[at] == (*list)[at])
            at++;
        if (variable[at] == (*list)[at])
            break;
    }
    return list;
}

static bool is_same(const char *one, const char *other)
{
    return one == NULL || other == NULL ? one == other : strcmp(one, other) == 0;
}

void faasm_prepare_environment(void)
{
    if (&__wasilibc_environ == NULL || __wasilibc_environ == UNREAD)
        return;
    was_read = true;
    // clearenv leaves NULL.
    char **const current = __wasilibc_environ != NULL ? __wasilibc_environ : (char *[]){NULL};
    __wasilibc_initialize_environ();
    char **const given = __wasilibc_environ;
    changes = allocate((length_of(current) + length_of(given) + 1) * sizeof *changes);
    for (char **variable = given; *variable != NULL; variable++)
        if (*find(current, *variable) == NULL)
            changes[change_count++] = (struct Change){*variable, NULL};
    for (char **variable = current; *variable != NULL; variable++) {
        char *const before = *find(given, *variable);
        if (!is_same(before, *variable))
            changes[change_count++] = (struct Change){before, *variable};
    }
    __wasilibc_environ = UNREAD;
}

static void apply_changes(void)
{
    size_t length = length_of(__wasilibc_environ);
    char **const merged = allocate((length + change_count + 1) * sizeof *merged);
    memcpy(merged, __wasilibc_environ, (length + 1) * sizeof *merged);
    for (const struct Change *change = changes; change < changes + change_count; change++) {
        char **const entry = find(merged, change->after != NULL ? change->after : change->before);
        if (*entry != NULL && !is_same(*entry, change->before))
            continue;
        if (change->after != NULL) {
            if (*entry == NULL)
                merged[++length] = NULL;
            *entry = change->after;
        } else if (*entry != NULL) {
            memmove(entry, entry + 1, (size_t)(merged + length-- - entry) * sizeof *merged);
        }
    }
    __wasilibc_environ = merged;
}

void faasm_restore_environment(void)
{
    if (!was_read)
        return;
#ifndef __wasm_atomics__
    // Without threads, reading can wait for the first getenv, unless the program refers to `environ`.
    if (change_count == 0) {
        __wasilibc_maybe_reinitialize_environ_eagerly();
        return;
    }
#endif
    __wasilibc_initialize_environ();
    if (change_count > 0)
        apply_changes();
}
