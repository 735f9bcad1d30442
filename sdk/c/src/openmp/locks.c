// Critical sections, reductions and the locks of <omp.h>. All hints are passed over.
#include "runtime.h"

// For each name of a critical section clang makes some zeroed words. `openmp-ld` sees to it that all files of
// a program have the same ones.
void __kmpc_critical(CALLER, word_t *name) { mutex_lock(name); }
void __kmpc_critical_with_hint(CALLER, word_t *name, uint32_t hint) { mutex_lock(name); }
void __kmpc_end_critical(CALLER, word_t *name) { mutex_unlock(name); }

// Each thread adds its part in a critical section. Where a barrier must follow, clang calls for it.
#define REDUCTION CALLER, int32_t count, size_t size, void *parts, void (*combine)(void *, void *), word_t *name
enum { COMBINE_NOW = 1 };

int32_t __kmpc_reduce_nowait(REDUCTION)
{
    mutex_lock(name);
    return COMBINE_NOW;
}

int32_t __kmpc_reduce(REDUCTION)
{
    mutex_lock(name);
    return COMBINE_NOW;
}

void __kmpc_end_reduce_nowait(CALLER, word_t *name) { mutex_unlock(name); }
void __kmpc_end_reduce(CALLER, word_t *name) { mutex_unlock(name); }

void omp_init_lock(omp_lock_t *lock) { lock->held = MUTEX_FREE; }
void omp_init_lock_with_hint(omp_lock_t *lock, omp_sync_hint_t hint) { omp_init_lock(lock); }
void omp_destroy_lock(omp_lock_t *lock) {}
void omp_set_lock(omp_lock_t *lock) { mutex_lock((word_t *)&lock->held); }
void omp_unset_lock(omp_lock_t *lock) { mutex_unlock((word_t *)&lock->held); }
int omp_test_lock(omp_lock_t *lock) { return mutex_try((word_t *)&lock->held); }

void omp_init_nest_lock(omp_nest_lock_t *lock) { *lock = (omp_nest_lock_t){0}; }
void omp_init_nest_lock_with_hint(omp_nest_lock_t *lock, omp_sync_hint_t hint) { omp_init_nest_lock(lock); }
void omp_destroy_nest_lock(omp_nest_lock_t *lock) {}

// A task owns such a lock, not a thread.
static _Atomic(task_t *) *owner_of(omp_nest_lock_t *lock) { return (_Atomic(task_t *) *)&lock->owner; }

void omp_set_nest_lock(omp_nest_lock_t *lock)
{
    if (*owner_of(lock) != this_task()) {
        mutex_lock((word_t *)&lock->held);
        *owner_of(lock) = this_task();
    }
    lock->depth++;
}

int omp_test_nest_lock(omp_nest_lock_t *lock)
{
    if (*owner_of(lock) != this_task()) {
        if (!mutex_try((word_t *)&lock->held))
            return 0;
        *owner_of(lock) = this_task();
    }
    return ++lock->depth;
}

void omp_unset_nest_lock(omp_nest_lock_t *lock)
{
    if (--lock->depth > 0)
        return;
    *owner_of(lock) = NULL;
    mutex_unlock((word_t *)&lock->held);
}
