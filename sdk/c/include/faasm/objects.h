// Objects: immutable bytes that stay in the cluster and pass between calls by reference.
//
// An object exists until it is released or its owner ends. The owner is the call tree that created it,
// or a client's session. All calls of the same user can read it, and it survives the loss of one node.
//
// faasm.h does not include this header, so other programs can use these names for themselves.
//
// All functions can fail with FAASM_ENOSYS until an upgrade from 0.3 is finalized, and with FAASM_EPERM
// in the initialization before a snapshot. A failed put or get logs its reason.
#ifndef FAASM_OBJECTS_H
#define FAASM_OBJECTS_H

#include "../faasm.h"
#include "object_ref.h"

#ifdef __cplusplus
extern "C" {
#endif

// One of the buffers that make up an object.
typedef struct faasm_object_part {
    const void *data;
    size_t len;
} faasm_object_part;

// The id of a client's session: the bytes of its 32 hexadecimal digits, in order.
typedef struct faasm_object_session {
    uint8_t bytes[16];
} faasm_object_session;

#ifndef __LP64__
__attribute__((import_module("faasm"), import_name("object_put")))
#endif
int32_t __faasm_object_put(const faasm_object_part *, size_t, const faasm_object_session *, faasm_object *);
__attribute__((import_module("faasm"), import_name("object_size")))
int64_t __faasm_object_size(const faasm_object *);
__attribute__((import_module("faasm"), import_name("object_get")))
int64_t __faasm_object_get(const faasm_object *, uint64_t, void *, size_t);
__attribute__((import_module("faasm"), import_name("object_release")))
int32_t __faasm_object_release(const faasm_object *, size_t);

// Copies `len` bytes into a new object that this call tree owns, and writes its reference to
// `*object`. Returns 0 once a second node has a replica, if there is such a node.
// Errors: FAASM_EQUOTA; FAASM_ENOMEM if it fits neither in memory nor on disk; FAASM_EUNAVAILABLE.
static __inline__ int object_put(const void *data, size_t len, faasm_object *object)
{
    faasm_object_part part;
    part.data = data;
    part.len = len;
    return __faasm_object_put(&part, 1, NULL, object);
}

// Like object_put, for the concatenation of `count` buffers. Unless `session` is NULL, that session
// owns the object, which can then outlive this call tree.
// Further errors: FAASM_EINVAL for more than 65,536 buffers; FAASM_ETOOBIG for more than 4 GiB.
static __inline__ int object_put_parts(const faasm_object_part *parts, size_t count,
                                       const faasm_object_session *session, faasm_object *object)
{
    return __faasm_object_put(parts, count, session, object);
}

// Returns the size of an object in bytes, without fetching it.
// Errors: FAASM_ENOENT if it was released, its owner has ended, or it belongs to another user;
// FAASM_EHOSTLOST if all its replicas were lost; FAASM_EUNAVAILABLE if no node that holds it is
// reachable.
static __inline__ int64_t object_size(const faasm_object *object)
{
    return __faasm_object_size(object);
}

// Copies up to `len` bytes, starting at `offset`, to `buffer`. Returns the count, which is less
// than `len` only at the end of the object. Only the chunks in that range are fetched.
// Errors: those of object_size; FAASM_EINVAL if `offset` is beyond the end.
static __inline__ int64_t object_get(const faasm_object *object, uint64_t offset, void *buffer, size_t len)
{
    return __faasm_object_get(object, offset, buffer, len);
}

// Frees an object, even if others still have its reference. Returns 0, even if it no longer exists.
static __inline__ int object_release(const faasm_object *object)
{
    return __faasm_object_release(object, 1);
}

#ifdef __cplusplus
}
#endif

#endif
