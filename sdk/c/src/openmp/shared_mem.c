// The critical section of <faasm/shared_mem.h>. The host has these two as well, for programs of one thread.
#include "futex.h"

static word_t mutex;
// One may be within another, as FAASM_ATOMIC_INCR within FAASM_CRITICAL_LOCAL.
static _Thread_local int depth;

void __faasm_sm_critical_local(void)
{
    if (depth++ == 0)
        mutex_lock(&mutex);
}

void __faasm_sm_critical_local_end(void)
{
    if (--depth == 0)
        mutex_unlock(&mutex);
}
