// The functions that run at the start of each call, after the initialization.
#include <stdlib.h>

#include "locked.h"
#include "snapshot.h"

struct Hook {
    void (*run)(void);
    struct Hook *next;
};

static struct Hook *first, **end = &first;
LOCK(hooks_lock);

int faasm_on_restore(void (*hook)(void))
{
    if (hook == NULL)
        return FAASM_EINVAL;
    struct Hook *const added = malloc(sizeof *added);
    if (added == NULL)
        return FAASM_ENOMEM;
    *added = (struct Hook){hook, NULL};
    LOCKED(hooks_lock);
    *end = added;
    end = &added->next;
    return 0;
}

// A hook may start threads that add hooks, so the lock is not held while it runs.
static const struct Hook *follow(struct Hook *const *link)
{
    LOCKED(hooks_lock);
    return *link;
}

void faasm_run_restore_hooks(void)
{
    for (const struct Hook *hook = follow(&first); hook != NULL; hook = follow(&hook->next))
        hook->run();
}
