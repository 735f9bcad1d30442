// An older node traps when a program calls an import that it lacks, so such calls depend on the cluster's version.
#ifndef FAASM_SRC_UPGRADE_H
#define FAASM_SRC_UPGRADE_H

#include <stdint.h>

enum { PROTOCOL_0_4 = 13, PROTOCOL_0_5 = 14 };

__attribute__((import_module("faasm"), import_name("output_size"))) int64_t faasm_query_protocol(int32_t call);

// Returns the cluster's protocol version, at most PROTOCOL_0_5. It is negative before 0.4, and without a cluster.
// Finalizing an upgrade cannot be undone, so the answer is cached from then on.
static inline int cluster_protocol(void)
{
    static int is_finalized;
    if (__atomic_load_n(&is_finalized, __ATOMIC_RELAXED))
        return PROTOCOL_0_5;
    const int64_t version = faasm_query_protocol(INT32_MIN);
    if (version < PROTOCOL_0_5)
        return (int)version;
    __atomic_store_n(&is_finalized, 1, __ATOMIC_RELAXED);
    return PROTOCOL_0_5;
}

#endif
