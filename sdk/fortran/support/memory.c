// Memory for automatic arrays, temporaries and threadprivate variables.
#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include "support.h"

static _Thread_local bool is_initial_thread;

__attribute__((constructor)) static void mark_initial_thread(void) { is_initial_thread = true; }

void *_FortranFaasmAllocate(uint64_t size)
{
    void *memory = size > SIZE_MAX ? NULL : malloc(size > 0 ? size : 1);
    if (memory == NULL)
        fail("out of memory for a local array or a temporary");
    return memory;
}

// The function that a program's own interface to malloc calls, if flang needs that name too.
void *_FortranFaasmMalloc(size_t size) { return malloc(size); }

static void *duplicate(const void *value, size_t size) { return memcpy(_FortranFaasmAllocate(size), value, size); }

// Returns the calling thread's copy of a variable. The initial thread has the variable itself, so the first call saves
// its initial value for the others. `own` is thread-local.
void *_FortranFaasmThreadprivate(void *variable, size_t size, void *_Atomic *initial, void **own)
{
    if (*own != NULL)
        return *own;
    if (atomic_load(initial) == NULL) {
        void *expected = NULL, *saved = duplicate(variable, size);
        if (!atomic_compare_exchange_strong(initial, &expected, saved))
            free(saved);
    }
    return *own = is_initial_thread ? variable : duplicate(atomic_load(initial), size);
}
