// Named semaphores. The names are private to the instance.
#define _GNU_SOURCE
#include <fcntl.h>
#include <limits.h>
#include <semaphore.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stdlib.h>

#include "../locked.h"
#include "errors.h"
#include "ipc_names.h"

// Linux stores a semaphore in a file whose name starts with "sem.".
#define MAX_NAME_LENGTH (NAME_MAX - 4)

struct Named {
    sem_t semaphore;
    struct Named *next;
    size_t opens;
    mode_t mode;
    bool is_linked;
    char name[];
};

static struct Named *all;
LOCK(names);

// Both return the link to the entry, which is NULL if there is none.
static struct Named **by_name(const char *name)
{
    struct Named **link = &all;
    while (*link != NULL && !((*link)->is_linked && strcmp((*link)->name, name) == 0))
        link = &(*link)->next;
    return link;
}

static struct Named **by_address(const sem_t *semaphore)
{
    struct Named **link = &all;
    while (*link != NULL && &(*link)->semaphore != semaphore)
        link = &(*link)->next;
    return link;
}

static void free_if_unused(struct Named **link)
{
    struct Named *const named = *link;
    if (named->is_linked || named->opens > 0)
        return;
    *link = named->next;
    free(named);
}

static int create(struct Named **link, const char *name, mode_t mode, unsigned value)
{
    if (value > SEM_VALUE_MAX)
        return EINVAL;
    struct Named *const named = malloc(sizeof *named + strlen(name) + 1);
    if (named == NULL)
        return ENOMEM;
    *named = (struct Named){.mode = mode, .is_linked = true};
    strcpy(named->name, name);
    sem_init(&named->semaphore, 0, value);
    *link = named;
    return 0;
}

sem_t *sem_open(const char *name, int flags, ...)
{
    LOCKED(names);
    if (status_of(parse_ipc_name(&name, MAX_NAME_LENGTH)) != 0)
        return SEM_FAILED;
    struct Named **const link = by_name(name);
    int error = ENOENT;
    if (*link != NULL) {
        error = (flags & O_CREAT) && (flags & O_EXCL) ? EEXIST : ((*link)->mode & 0600) != 0600 ? EACCES : 0;
    } else if (flags & O_CREAT) {
        va_list arguments;
        va_start(arguments, flags);
        const mode_t mode = va_arg(arguments, mode_t);
        error = create(link, name, mode, va_arg(arguments, unsigned));
        va_end(arguments);
    }
    if (status_of(error) != 0)
        return SEM_FAILED;
    (*link)->opens++;
    return &(*link)->semaphore;
}

int sem_close(sem_t *semaphore)
{
    LOCKED(names);
    struct Named **const link = by_address(semaphore);
    if (*link == NULL || (*link)->opens == 0)
        return fail_with(EINVAL);
    (*link)->opens--;
    free_if_unused(link);
    return 0;
}

int sem_unlink(const char *name)
{
    LOCKED(names);
    if (parse_ipc_name(&name, MAX_NAME_LENGTH) == ENAMETOOLONG)
        return fail_with(ENAMETOOLONG);
    struct Named **const link = by_name(name);
    if (*link == NULL)
        return fail_with(ENOENT);
    (*link)->is_linked = false;
    free_if_unused(link);
    return 0;
}
