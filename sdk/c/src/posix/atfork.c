// Fork handlers. A snapshot is the only way to copy a process: each call is a child, and the parent never continues.
#include <errno.h>
#include <pthread.h>
#include <stdlib.h>

#include "../locked.h"
#include "../snapshot.h"

struct Handlers {
    void (*prepare)(void), (*child)(void);
    struct Handlers *next;
};

// The newest registration is first in `registered`, and last in `prepared`.
static struct Handlers *registered, *prepared;
LOCK(handlers_lock);

__attribute__((weak)) int pthread_atfork(void (*prepare)(void), void (*parent)(void), void (*child)(void))
{
    (void)parent;
    if (!faasm_is_taking_snapshot())
        return 0;
    struct Handlers *const added = malloc(sizeof *added);
    if (added == NULL)
        return ENOMEM;
    LOCKED(handlers_lock);
    *added = (struct Handlers){prepare, child, registered};
    registered = added;
    return 0;
}

// A handler may register others, so the lock is not held while it runs.
static struct Handlers *take_registered(void)
{
    LOCKED(handlers_lock);
    struct Handlers *const taken = registered;
    registered = NULL;
    return taken;
}

void faasm_prepare_fork(void)
{
    for (struct Handlers *handlers = take_registered(), *next; handlers != NULL; handlers = next) {
        next = handlers->next;
        handlers->next = prepared;
        prepared = handlers;
        if (handlers->prepare != NULL)
            handlers->prepare();
    }
}

void faasm_restore_fork(void)
{
    for (const struct Handlers *handlers = prepared; handlers != NULL; handlers = handlers->next)
        if (handlers->child != NULL)
            handlers->child();
}
