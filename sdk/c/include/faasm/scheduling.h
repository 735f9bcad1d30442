// Chained calls that reserve cores or memory, or run near their data.
//
//     faasm_call_options options = {.cpus = 2, .reserve_memory = 100 << 20, .near_key = "matrix"};
//     int call = chain_call_with("solve", input, len, &options);
//
// faasm.h does not include this header, so other programs can use these names for themselves.
#ifndef FAASM_SCHEDULING_H
#define FAASM_SCHEDULING_H

#include "../faasm.h"
#include "host_types.h"
#include "object_ref.h"

#ifdef __cplusplus
extern "C" {
#endif

// For `cpus` or `reserve_memory`: the call needs none, whatever its function's setting is.
#define FAASM_NO_RESERVATION (-1)

// The options of one call, which its children do not inherit. A field that is zero is not set.
typedef struct faasm_call_options {
    // The cores that the call holds, except while it waits for a child; at most 4096, in steps of
    // 0.001. Defaults to the function's setting.
    double cpus;
    // The bytes that are set aside for the call before it starts. Defaults to the function's setting.
    int64_t reserve_memory;
    // The bytes that calls of its batch are expected to use. Unlike a reservation, only a hint.
    uint64_t memory_estimate;
    // A hint to run the call on a node that stores this value or, with precedence, this object.
    const char *near_key;
    const faasm_object *near_object;
    // A label of at most 256 bytes. Children of one call with the same function and label form a
    // batch, and are expected to behave alike.
    const char *batch;
} faasm_call_options;

// The options as the host takes them.
struct __faasm_host_options {
    uint32_t size, flags;
    uint64_t reserve_memory, memory_estimate;
    uint32_t cpus_millis, near_kind;
    uint32_t near_data, near_len;
    uint32_t batch, batch_len;
    uint64_t reserved;
};

__attribute__((import_module("faasm"), import_name("chain_name_with")))
int32_t __faasm_chain_name_with(const char *, size_t, const void *, size_t, const struct __faasm_host_options *);
__attribute__((import_module("faasm"), import_name("chain_ptr_with")))
int32_t __faasm_chain_ptr_with(int (*)(void), const void *, size_t, const struct __faasm_host_options *);

// Invalid options become ones that the host rejects, so that call_error has a message for them.
static __inline__ struct __faasm_host_options __faasm_encode_options(const faasm_call_options *from)
{
    enum { __has_cpus = 1, __has_memory = 2, __near_key = 1, __near_object = 2 };
    struct __faasm_host_options to;
    __builtin_memset(&to, 0, sizeof to);
    to.size = sizeof to;
    if (!from)
        return to;
    to.flags = (from->cpus != 0 ? __has_cpus : 0) | (from->reserve_memory != 0 ? __has_memory : 0);
    if (from->cpus > 0 && from->cpus < 1e6)
        to.cpus_millis = from->cpus < 0.001 ? 1 : (uint32_t)(from->cpus * 1000 + 0.5);
    else if (from->cpus != 0 && from->cpus != FAASM_NO_RESERVATION)
        to.cpus_millis = UINT32_MAX;
    if (from->reserve_memory != FAASM_NO_RESERVATION)
        to.reserve_memory = (uint64_t)from->reserve_memory;
    to.memory_estimate = from->memory_estimate;
    if (from->near_object) {
        to.near_kind = __near_object;
        to.near_data = __faasm_address(from->near_object);
        to.near_len = sizeof *from->near_object;
    } else if (from->near_key) {
        to.near_kind = __near_key;
        to.near_data = __faasm_address(from->near_key);
        to.near_len = __faasm_length(__builtin_strlen(from->near_key));
    }
    to.batch = __faasm_address(from->batch);
    to.batch_len = from->batch ? __faasm_length(__builtin_strlen(from->batch)) : 0;
    return to;
}

// Like chain_call, but the child waits until a node has the cores and the memory that it reserves.
// `options` may be NULL. After a failure, call_error(-1) returns the reason.
// Further errors: FAASM_ELIMIT if no node has that many cores; FAASM_ENOMEM if no node has that much
// memory; FAASM_EINVAL if an option is invalid, or the reservation exceeds the function's memory limit;
// FAASM_ENOSYS for a reservation before an upgrade from 0.3 is finalized.
static __inline__ int chain_call_with(const char *name, const void *args, size_t len, const faasm_call_options *options)
{
    const struct __faasm_host_options encoded = __faasm_encode_options(options);
    return __faasm_chain_name_with(name, __builtin_strlen(name), args, len, &encoded);
}

// Like chain_call_ptr, with the options and errors of chain_call_with.
static __inline__ int chain_call_ptr_with(int (*f)(void), const void *args, size_t len, const faasm_call_options *options)
{
    const struct __faasm_host_options encoded = __faasm_encode_options(options);
    return __faasm_chain_ptr_with(f, args, len, &encoded);
}

#ifdef __cplusplus
}
#endif

#endif
