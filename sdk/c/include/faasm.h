// The core API for functions: input and output, calls to other functions, and state.
//
// A function is a program with `int main(int argc, char **argv)`. Each call starts from the program's
// initial memory or from its snapshot, and its changes to that memory are discarded when it completes.
// The return value of main, from 0 to 255, is the call's result; 0 means success.
//
// Include faasm/objects.h to pass large results by reference, and faasm/scheduling.h for
// chain_call_with, which reserves cores and memory.
//
// On failure, a function returns a negative FAASM_E* code, or returns NULL and sets faasm_errno().
// Passing a pointer outside the instance's memory aborts the call.
#ifndef FAASM_H
#define FAASM_H

#include <stddef.h>
#include <stdint.h>

#include "faasm/fetch.h"
#include "faasm/hmac.h"
#include "faasm/web.h"

#ifdef __cplusplus
extern "C" {
#endif

// Invalid argument.
#define FAASM_EINVAL (-1)
// Not found.
#define FAASM_ENOENT (-2)
// Already exists.
#define FAASM_EEXIST (-3)
// Out of memory.
#define FAASM_ENOMEM (-4)
// No node has capacity.
#define FAASM_EFULL (-5)
// The timeout expired or the deadline passed.
#define FAASM_ETIMEDOUT (-6)
// The call was cancelled.
#define FAASM_ECANCELLED (-7)
// The node that ran the call, or holds its output, was lost.
#define FAASM_EHOSTLOST (-8)
// The function trapped, returned a result outside 0 to 255, or could not be run.
#define FAASM_EFAILED (-9)
// A limit of the function was exceeded.
#define FAASM_ELIMIT (-10)
// The user's quota is exhausted.
#define FAASM_EQUOTA (-11)
// Permission denied.
#define FAASM_EPERM (-12)
// Another call holds the lock.
#define FAASM_ELOCKED (-13)
// The lock was lost.
#define FAASM_ELOCKLOST (-14)
// Waiting would deadlock.
#define FAASM_EDEADLK (-15)
// The value was deleted and recreated.
#define FAASM_ESTALE (-16)
// Try again.
#define FAASM_EAGAIN (-17)
// Too large.
#define FAASM_ETOOBIG (-18)
// Too few nodes are available.
#define FAASM_EUNAVAILABLE (-19)
// I/O error.
#define FAASM_EIO (-20)
// Not supported.
#define FAASM_ENOSYS (-21)

// Returns the error code of the last function of this API that returned NULL. Other functions do not
// change it.
int faasm_errno(void);

// --- Input and output -------------------------------------------------------------------------

// Returns the input of this call in a buffer that the caller must free. The data is followed by a NUL
// that `*len` does not count. An empty input also returns a buffer. `len` may be NULL.
// Errors: NULL with FAASM_ENOMEM.
uint8_t *read_call_input(size_t *len);

// Sets the output of this call to a copy of `data`, replacing any earlier output. By default, the
// output is empty.
// Returns 0. An output that exceeds the function's limit (64 MiB unless set at upload) aborts the call
// with FAASM_ELIMIT.
int write_call_output(const void *data, size_t len);

// --- Snapshots --------------------------------------------------------------------------------
//
// A function that is uploaded with --snapshot runs its constructors and its FAASM_ZYGOTE once, and
// every call starts from a copy of the resulting memory.

// Registers a function that each call runs after the constructors and the zygote, and before main
// or a chained function. Use it for what must not be shared, such as seeds and connections. Hooks
// run in the order of their registration. They also run without a snapshot, so that a program
// behaves the same either way. A hook that is registered after main has started never runs.
// Returns 0.
// Errors: FAASM_EINVAL if `hook` is NULL; FAASM_ENOMEM.
int faasm_on_restore(void (*hook)(void));

// Returns 1 while the constructors and the zygote run for a snapshot, and 0 in a call.
int faasm_is_taking_snapshot(void);

// --- Calls ------------------------------------------------------------------------------------

// Calls the same user's function `name` asynchronously, with a copy of the `len` bytes at `args` as its
// input. The child starts on this or another node when a core and enough memory are available, which
// may be only after this call waits or earlier children complete.
//
// Returns a call_id: a small non-negative number that is valid only in this instance. It stays valid
// for the lifetime of the instance, even after the child has been awaited. A child that is never
// awaited keeps running, at most until the deadline of its call tree.
// Errors:
// - FAASM_ENOENT: no function has this name.
// - FAASM_EINVAL: the name is invalid.
// - FAASM_EFULL: no node has capacity.
// - FAASM_ELIMIT: the limit on this call's ancestors (64) or children (100,000) is exceeded.
// - FAASM_EQUOTA: the user has reached the limit on calls on this node.
// - FAASM_EUNAVAILABLE: this node is disconnected from the cluster.
int chain_call(const char *name, const void *args, size_t len);

// Runs the same user's function `name` as an MPI job with `ranks` ranks, each of which is an instance
// of the function. The job is queued until the nodes have capacity for all ranks at once. Rank 0
// receives the `len` bytes at `args` as its input, which it can also read from stdin. The other ranks
// have no input.
//
// The job's output is that of rank 0, and its log contains what all ranks print. Its result is 0 if all
// ranks return 0, and otherwise the first nonzero result. If a rank fails, the job fails.
// Returns a call_id for the job, as chain_call does for a call.
// Errors: those of chain_call; FAASM_EINVAL if `ranks` is not from 1 to 4096; FAASM_EFULL if too many
// jobs are queued on this node.
int chain_mpi(const char *name, int ranks, const void *args, size_t len);

// Calls the function `f` of this program asynchronously. Its return value is the child's result, and it
// reads its input and writes its output as main does. It runs in a new instance on any node, after the
// constructors and any FAASM_ZYGOTE. It cannot access this instance's memory, including the current
// values of globals and the targets of pointers in `args`.
// Returns a call_id.
// Errors: those of chain_call; FAASM_EINVAL if `f` is not a function that was linked into the program.
int chain_call_ptr(int (*f)(void), const void *args, size_t len);

// Waits for a call to complete, at most until the deadline of this call tree.
// Returns its result, from 0 to 255. A call can be awaited repeatedly.
// Errors: FAASM_EINVAL if `call_id` does not belong to this instance; FAASM_EFAILED, FAASM_ELIMIT,
// FAASM_EHOSTLOST, FAASM_ETIMEDOUT or FAASM_ECANCELLED if the call failed. call_error returns the
// details.
int await_call(int call_id);

// Like await_call, but returns FAASM_ETIMEDOUT if the call is still running after `ms` milliseconds. If
// `ms` is 0, it polls without waiting. If `ms` is negative, it waits as await_call does.
int await_call_timeout(int call_id, int64_t ms);

// Waits up to `ms` milliseconds for one of `n` calls to complete. If `ms` is negative, it waits as
// await_call does.
// Returns the call_id of a call that has completed, whether or not it succeeded.
// Errors: FAASM_ETIMEDOUT if none completed in time; FAASM_EINVAL if `n` is 0, or a call_id does not
// belong to this instance.
int await_any(const int *call_ids, size_t n, int64_t ms);

// Waits for a call to complete, and returns its output in a buffer that the caller must free. The data
// is followed by a NUL that `*len` does not count. An empty output also returns a buffer. `len` may be
// NULL. The output remains available for as long as this call runs.
// Errors: NULL with an error of await_call; FAASM_ENOMEM; FAASM_EHOSTLOST if the output is larger than
// 64 KiB and the node that holds it was lost. call_error returns the details.
uint8_t *get_call_output(int call_id, size_t *len);

// Cancels a call and all its descendants. Cancelling a completed call is not an error.
// Returns 0.
// Errors: FAASM_EINVAL if `call_id` does not belong to this instance.
int cancel_call(int call_id);

// Returns a call's human-readable error message, which the caller must free. The message is empty if
// the call is still running or had no error.
// Errors: NULL with FAASM_EINVAL if `call_id` does not belong to this instance; FAASM_ENOMEM.
char *call_error(int call_id);

// --- State ------------------------------------------------------------------------------------
//
// A value is a byte array that is identified by a key and shared by all functions of a user. A key is a
// UTF-8 string of 1 to 512 bytes, and a value has 0 bytes to 1 TiB. Sizes and offsets are in bytes.
//
// Each value has a primary node, which replicates it to two others. Each node that uses the value also
// has a local replica in memory, which all instances on that node share. A write through one instance's
// pointer is immediately visible to the others, without an API call or copying. Local replicas on
// different nodes are synchronized only by push_state and pull_state.
//
// The guarantees are:
// - Each pull, push and append is atomic at the primary. No reader sees part of one.
// - A push that returned 0 survives a crash of any minority of the nodes that store the value, and a
//   simultaneous crash of all nodes.
// - Reads and writes are linearizable under lock_state_global_write, provided that the function pulls
//   after locking and pushes before unlocking. append_state is linearizable without a lock.
// - Access through a pointer has only the guarantees of ordinary shared memory. Instances that read and
//   write the same bytes must use locks or atomics (compile with -matomics). A loop that polls a
//   non-atomic variable may never see it change.
//
// Changes are tracked and sent in chunks of 4 KiB. If two nodes push changes to the same chunk, the
// last push wins for the whole chunk. push_state_offset sends only the given bytes, but a chunk that
// was written through a pointer stays dirty until push_state or pull_state. If the value is truncated
// elsewhere, local writes beyond its new end are lost when more of it is fetched.
//
// All state functions can also fail with:
// - FAASM_EINVAL: the key is invalid.
// - FAASM_ELOCKLOST: this call lost the key's global lock because its node was disconnected. The call
//   can no longer use the key.
// - FAASM_ELIMIT: this call holds locks on 100,000 keys.
//
// Those that contact the primary can also fail with:
// - FAASM_EUNAVAILABLE: no primary could respond, because too few nodes are available. The outcome of a
//   write is indeterminate: it may have taken effect, or may do so later.
// - FAASM_ELOCKED (writes only): another call holds the global write lock.
// - FAASM_EPERM (writes only): this call holds the global read lock.

// A flag for get_state and get_state_offset: fetch changes from the primary even if there is a local
// replica. Unpushed local writes are discarded, as with pull_state.
#define FAASM_STATE_PULL 1
// A flag for get_state: create the value if it does not exist.
#define FAASM_STATE_CREATE 2

// Returns a pointer into the value's local replica, which all instances on this node share, and fetches
// any missing data. Writes through the pointer change the local replica, and push_state sends them to
// the primary.
//
// `*len` receives the value's size. With FAASM_STATE_CREATE, `*len` must initially hold the size of the
// zero-filled value to create if none exists. Without that flag, `len` may be NULL.
//
// The pointer stays valid until release_state or the end of the call, even if the value is resized or
// deleted. Bytes beyond the end of the value are unspecified. Requesting the same range again returns
// the same pointer.
// Errors: NULL with one of these codes:
// - FAASM_ENOENT: the value does not exist.
// - FAASM_ETOOBIG: the value does not fit in the function's 4 GiB address space. Map ranges with
//   get_state_offset instead.
// - FAASM_EQUOTA: mapped or unpushed values have exhausted the user's share of the node's memory for
//   values, or of the number of values that it can hold.
// - FAASM_ENOMEM: they have exhausted that capacity for all users.
// - FAASM_EAGAIN: the value changed faster than it could be fetched.
// - FAASM_ELIMIT: 1,024 ranges are already mapped, or the user's calls have as many mappings on this
//   node as remain available to other users.
uint8_t *get_state(const char *key, uint64_t *len, int flags);

// Like get_state, but maps and fetches only the `len` bytes at offset `off`. FAASM_STATE_CREATE is not
// allowed.
// Errors: NULL with an error of get_state; FAASM_EINVAL if the range extends beyond the end of the
// value.
uint8_t *get_state_offset(const char *key, uint64_t off, size_t len, int flags);

// Releases a pointer that get_state or get_state_offset returned. Its addresses are reused once no
// other mapped range needs them.
// Returns 0.
// Errors: FAASM_EINVAL if `ptr` is not such a pointer, or was already released.
int release_state(const void *ptr);

// Replaces the contents of the local replica with `len` bytes, and sets its size to `len`. The next
// push_state sends the change to the primary, and creates the value if necessary. Unpushed data remains
// available to later calls on this node, and counts towards the user's share of the node's memory until
// a call pushes or deletes it.
// Returns 0.
// Errors: FAASM_EQUOTA and FAASM_ENOMEM, as for get_state.
int set_state(const char *key, const void *val, size_t len);

// Writes `len` bytes at offset `off` in the local replica, and flags them for push_state_flagged.
// Returns 0.
// Errors: FAASM_ENOENT; FAASM_EINVAL if the range extends beyond the end of the value; FAASM_EQUOTA and
// FAASM_ENOMEM, as for get_state.
int set_state_offset(const char *key, const void *val, size_t len, uint64_t off);

// Sends all dirty chunks of the local replica to the primary, whichever instance on this node wrote
// them, and the size if it has changed. The changes become visible atomically. Nothing is sent if
// nothing has changed. Appends and writes by others to other parts of the value are preserved, except
// after set_state, which replaces the whole value.
// Returns 0 once the changes are durable.
// Errors:
// - FAASM_ENOENT: the value exists neither locally nor in the cluster.
// - FAASM_ESTALE: the value was deleted after this call fetched or set it, and the local writes are
//   lost. If it was recreated, get_state returns the new value.
// - FAASM_EQUOTA: the user's quota is exhausted.
// - FAASM_EIO: the primary's disk is full.
int push_state(const char *key);

// Pushes exactly the given range, whether or not it has changed. Pushes of disjoint ranges from
// different nodes are all preserved, even within one chunk.
// Errors: those of push_state; FAASM_EINVAL if the range extends beyond the end of the value.
int push_state_offset(const char *key, uint64_t off, uint64_t len);

// flag_state flags a range as written, and returns 0. push_state_flagged pushes only the bytes that
// flag_state or set_state_offset has flagged since they were last pushed.
// Errors: flag_state fails with FAASM_ENOENT if there is no local replica, and with FAASM_EINVAL if the
// range extends beyond its end. push_state_flagged has the errors of push_state.
int flag_state(const char *key, uint64_t off, uint64_t len);
int push_state_flagged(const char *key);

// Atomically updates the local replica from the primary. It fetches the chunks that changed at the
// primary and those with unpushed local writes, which are discarded. If the local replica holds only
// some ranges, only those are updated. If there is no local replica, the whole value is fetched.
// Returns 0.
// Errors: FAASM_ENOENT; FAASM_ESTALE if the value was deleted after this call fetched it; FAASM_EAGAIN
// if it changed faster than it could be fetched; FAASM_EQUOTA and FAASM_ENOMEM, as for get_state.
int pull_state(const char *key);

// Like pull_state, but preserves local bytes that are flagged as written and have not been pushed yet.
int pull_state_unflagged(const char *key);

// Like pull_state, but for one range, which the local replica holds afterwards.
// Errors: those of pull_state; FAASM_EINVAL if the range extends beyond the end of the value.
int pull_state_offset(const char *key, uint64_t off, uint64_t len);

// Appends `len` bytes, at most 1 MiB, as one element at the primary, and creates the value if
// necessary. All appends are totally ordered. The local replica does not change.
// Returns 0 once the element is durable.
// Errors: FAASM_ETOOBIG; FAASM_EQUOTA if the user's quota is exhausted.
int append_state(const char *key, const void *val, size_t len);

// Reads from the primary the first `n` elements that were appended since the value was last cleared,
// and concatenates them in `into`, up to `len` bytes.
// Returns the number of bytes copied.
// Errors: FAASM_ENOENT.
int64_t read_appended_state(const char *key, size_t n, void *into, size_t len);

// Removes all elements, which leaves the value empty.
// Returns 0.
// Errors: FAASM_ENOENT.
int clear_appended_state(const char *key);

// Creates a zero-filled value of `size` bytes.
// Returns 0 once the value is durable.
// Errors: FAASM_EEXIST if the value exists, in which case it is unchanged; FAASM_ETOOBIG if `size`
// exceeds 1 TiB; FAASM_EQUOTA if the user's quota is exhausted.
int create_state(const char *key, uint64_t size);

// Returns the size of the local replica if there is one, and otherwise that of the stored value.
// Errors: FAASM_ENOENT.
int64_t state_size(const char *key);

// Deletes the value. Calls that have it mapped keep its bytes, but cannot push them.
// Returns 0.
// Errors: FAASM_ENOENT.
int delete_state(const char *key);

// A readers-writer lock on a key, shared by the instances on this node. Requests are granted in FIFO
// order. A lock is released when the call completes, at the latest.
//
// The lock functions return 0 once the call holds the lock. They wait indefinitely, or for at most `ms`
// milliseconds. If `ms` is 0, they acquire only a free lock. If it is negative, they wait indefinitely.
// Errors:
// - FAASM_ETIMEDOUT: the timeout expired.
// - FAASM_EDEADLK: the call already holds the lock in either mode, or the holder is waiting for this
//   call, for example in await_call. A wait with a timeout, such as await_call_timeout, does not count
//   as a deadlock.
// - FAASM_EPERM (unlocking only): the call does not hold the lock in that mode.
int lock_state_read(const char *key);
int lock_state_write(const char *key);
int lock_state_read_timeout(const char *key, int64_t ms);
int lock_state_write_timeout(const char *key, int64_t ms);
int unlock_state_read(const char *key);
int unlock_state_write(const char *key);

// Like the local locks, but shared by all instances in the cluster. Call pull_state after locking, and
// push_state before unlocking.
//
// While a call holds the write lock, nobody else can write to the primary. Holders of the read lock
// cannot write, but calls without a lock can. If a call completes while it holds the write lock, the
// unpushed writes on its node are discarded, so that nobody sees a partial update.
//
// `ms` limits the time in the lock's queue. The cluster may take up to 1 s longer to report whether the
// lock is free.
//
// A deadlock among calls that wait for both local and global locks is detected within half a second. A
// deadlock that involves the local locks of several nodes lasts until one of the calls times out.
// Errors: those of the local locks; FAASM_EUNAVAILABLE if too few nodes are available; FAASM_EFULL if
// there are too many locks or waiters.
int lock_state_global_read(const char *key);
int lock_state_global_write(const char *key);
int lock_state_global_read_timeout(const char *key, int64_t ms);
int lock_state_global_write_timeout(const char *key, int64_t ms);
int unlock_state_global_read(const char *key);
int unlock_state_global_write(const char *key);

// --- File versions ----------------------------------------------------------------------------
//
// Functions access their user's files with open or fopen. file_version and file_write_if provide
// optimistic concurrency control for a database file that many calls use at once. A transaction reads
// the version, works on a private copy, and then writes its changes if the version is unchanged.

// Returns the current cluster-wide version of an open file. The version changes whenever the file's
// contents do.
// Errors: FAASM_EINVAL if `fd` is not a file; FAASM_EUNAVAILABLE if too few nodes are available.
int64_t file_version(int fd);

// One of the ranges that file_write_if writes.
struct faasm_part {
    int64_t off;        // The offset in the file.
    size_t len;         // The length in bytes; at most 256 MiB for all parts together.
    const void *bytes;
};

// If the file's version is `version`, atomically writes up to 8,000 parts in order, and sets the file's
// size to `size`.
// Returns the new version once the write is durable.
// Errors: FAASM_EAGAIN if the file has a different version, in which case nothing is written.
int64_t file_write_if(int fd, int64_t version, const struct faasm_part *parts, size_t count, int64_t size);

#ifdef __cplusplus
}
#endif

#endif
