// The slots of the entry points through which internal procedures are passed as arguments. The compiler driver
// generates the entry points, in src/cc/fortran/ir/closures.rs.
#include <stdatomic.h>
#include <stddef.h>

#include "support.h"

struct slot {
    void *host_variables;
    atomic_int in_use;
};

// Returns an entry point for a host's variables. `held` is the slot that this invocation of the host already has.
void *_FortranFaasmAcquireClosure(struct slot *slots, void *const *entries, unsigned count, struct slot **held,
                                  void *host_variables)
{
    // Slots are taken in turn. An internal procedure that sets a pointer to its sibling releases the slot when it
    // returns, and the pointer then remains usable until the slot's next turn.
    static atomic_uint turn;
    const unsigned first = *held == NULL ? atomic_fetch_add(&turn, 1) : 0;
    for (unsigned i = 0; *held == NULL; i++) {
        if (i == count)
            fail("too many active invocations of a procedure pass the same internal procedure as an argument");
        struct slot *slot = &slots[(first + i) % count];
        if (!atomic_exchange(&slot->in_use, 1))
            *held = slot;
    }
    (*held)->host_variables = host_variables;
    return entries[*held - slots];
}

void _FortranFaasmReleaseClosure(struct slot **held)
{
    if (*held != NULL)
        atomic_store(&(*held)->in_use, 0);
}
