// Private copies of derived types and of threadprivate variables, for src/cc/fortran/openmp.
#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

// The start of a descriptor.
typedef struct {
    void *data;
} descriptor;

void *_FortranFaasmAllocate(uint64_t size);
void _FortranAInitialize(const descriptor *variable, const char *file, int line);
void _FortranAInitializeClone(const descriptor *copy, const descriptor *original, const char *file, int line);
void _FortranADestroyWithoutFinalization(const descriptor *variable);
void _FortranAAllocatableApplyMold(descriptor *variable, const descriptor *mold, int rank);
int _FortranAAllocatableAllocate(descriptor *variable, int64_t *stream, bool has_stat, const descriptor *message,
                                 const char *file, int line, void *(*copy)(void *, const void *, size_t));

void _FortranFaasmInitializePrivate(const descriptor *copy)
{
    if (copy->data != NULL)
        _FortranAInitialize(copy, NULL, 0);
}

void _FortranFaasmAllocatePrivate(descriptor *copy, const descriptor *original, int rank)
{
    _FortranAAllocatableApplyMold(copy, original, rank);
    _FortranAAllocatableAllocate(copy, NULL, false, NULL, NULL, 0, NULL);
    _FortranAInitializeClone(copy, original, NULL, 0);
}

void _FortranFaasmDestroyPrivate(const descriptor *copy) { _FortranADestroyWithoutFinalization(copy); }

static _Thread_local bool is_initial_thread;

__attribute__((constructor)) static void mark_initial_thread(void) { is_initial_thread = true; }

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
