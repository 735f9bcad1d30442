// Actors: instances that keep their variables from one message to the next (docs/guides/actors.md).
//
//     static long total;  // faasm upload counter counter.c --actor durable
//
//     FAASM_ACTOR(message)
//     {
//         total++;
//         return actor_reply(message, &total, sizeof total);
//     }
//
// An actor is named by a function of the same user and a key of 1 to 256 bytes of UTF-8. Its first
// message creates it. A NULL function name refers to the calling function.
//
// faasm.h does not include this header, so other programs can use these names for themselves.
// faasm/actor.hpp adds handles for C++.
#ifndef FAASM_ACTOR_H
#define FAASM_ACTOR_H

#include <stdio.h>

#include "actor_abi.h"

#ifdef __cplusplus
extern "C" {
#endif

// --- Sending ----------------------------------------------------------------------------------
//
// Any function can send. If sending fails, call_error(-1) returns the reason.

// The options of one message. A field that is zero is not set.
typedef struct faasm_message_options {
    // The actor handles only one message with this key, and repeats its reply for the others. Such
    // a message is not ordered with the sender's other messages.
    const char *idempotency_key;
    // The message fails with FAASM_ENOENT instead of creating the actor.
    int must_exist;
    // The message fails with FAASM_ESTALE unless the actor has this generation.
    uint64_t generation;
    // The cores and memory that the actor reserves, if this message creates it.
    const faasm_call_options *scheduling;
} faasm_message_options;

static __inline__ int __faasm_send(int32_t (*send)(const struct __faasm_actor_target *, const void *, size_t),
                                   struct __faasm_actor_target target, const void *data, size_t len,
                                   const faasm_message_options *options)
{
    const struct __faasm_host_options scheduling = __faasm_encode_options(options ? options->scheduling : NULL);
    if (options) {
        target.options = __faasm_address(&scheduling);
        target.flags = options->must_exist ? __FAASM_TARGET_MUST_EXIST : 0;
        target.generation = options->generation;
        target.idempotency_key = __faasm_address(options->idempotency_key);
        if (options->idempotency_key)
            target.idempotency_len = __faasm_length(__builtin_strlen(options->idempotency_key));
    }
    return send(&target, data, len);
}

// Sends a copy of `len` bytes, and returns a call_id for await_call, get_call_output and the other
// functions of faasm.h. The actor handles each sender's messages in the order in which they were sent.
// Errors: those of chain_call; FAASM_EINVAL if the key is invalid or the function is not an actor;
// FAASM_ENOSYS if an upgrade from 0.3 is not finalized.
// Further errors of await_call: FAASM_EDEADLK if the actor is itself waiting for this caller;
// FAASM_ENOENT if the actor was deleted.
static __inline__ int actor_call(const char *function, const char *key, const void *data, size_t len)
{
    return __faasm_send(__faasm_actor_call, __faasm_target(function, key), data, len, NULL);
}

// Like actor_call, with options. `options` may be NULL.
static __inline__ int actor_call_with(const char *function, const char *key, const void *data, size_t len,
                                      const faasm_message_options *options)
{
    return __faasm_send(__faasm_actor_call, __faasm_target(function, key), data, len, options);
}

// Sends a one-way message. If the sender is a durable actor, the message is committed with the
// handler's changes, and sent afterwards.
// Returns 0.
// Errors: those of actor_call; FAASM_EFULL if too many one-way messages are undelivered.
static __inline__ int actor_post(const char *function, const char *key, const void *data, size_t len)
{
    return __faasm_send(__faasm_actor_post, __faasm_target(function, key), data, len, NULL);
}

// Frees the call_id and the output of a message or a chained call, without cancelling it. In an
// actor without other threads, the calls that a handler has awaited are released when it returns. All
// others count towards the actor's limit of calls until they are released.
// Returns 0. Errors: FAASM_EINVAL if `call_id` does not belong to this instance.
static __inline__ int call_release(int call_id) { return __faasm_call_release(call_id); }

// Deletes an actor with its variables, and aborts its handler. Returns 1 if it existed, else 0.
static __inline__ int actor_delete(const char *function, const char *key)
{
    const struct __faasm_actor_target target = __faasm_target(function, key);
    return __faasm_actor_delete(&target);
}

// Returns an actor's generation, without creating or waking it. The generation starts at 1, and
// increases whenever a volatile actor restarts empty.
// Errors: FAASM_ENOENT if the actor does not exist.
static __inline__ int64_t actor_generation(const char *function, const char *key)
{
    const struct __faasm_actor_target target = __faasm_target(function, key);
    return __faasm_actor_generation(&target);
}

// --- Handling messages ------------------------------------------------------------------------
//
// Outside an actor, these functions fail with FAASM_EPERM.

// A message that the actor has received.
typedef struct faasm_message {
    // `len` bytes, aligned as by malloc, and followed by a NUL that `len` does not count.
    const char *data;
    size_t len;
    // Whether the message comes from actor_alarm.
    int is_alarm;
    // The host's number for the message.
    int handle;
} faasm_message;

int __faasm_run_turn(int handle, int (*handler)(const faasm_message *));
int __faasm_run_load(int (*load)(const void *, size_t));
faasm_message *__faasm_read_message(int handle);
const char *__faasm_own_key(void);
void __faasm_run_wake(void);

// Defines the function that handles each message, after the constructors and the zygote. An actor
// needs no main. The message is valid until the handler returns.
// Unless the handler calls actor_reply, its reply is its return value, 0 to 255, with what it passed
// to write_call_output. Any other return value, like a trap or exit, fails the message: a durable
// actor loses that message's changes, and a volatile actor all its variables. A durable actor keeps a
// one-way message or an alarm that has failed; see `faasm actors failed`.
#define FAASM_ACTOR(message)                                                                        \
    static int __faasm_handler(const faasm_message *);                                              \
    __FAASM_ACTOR_EXPORT(void, _faasm_wake, (void), __faasm_run_wake())                             \
    __FAASM_ACTOR_EXPORT(int, _faasm_turn, (int __id), return __faasm_run_turn(__id, __faasm_handler)) \
    static int __faasm_handler(__attribute__((unused)) const faasm_message *message)

// Like actor_reply, with a result from 0 to 255 for the sender's await_call.
static __inline__ int actor_reply_result(const faasm_message *message, int result, const void *data, size_t len)
{
    // What the handler has printed belongs in the log of this message.
    fflush(stdout);
    return __faasm_actor_reply(message->handle, result, data, len);
}

// Replies with a copy of `len` bytes and the result 0. A volatile actor's reply is sent immediately. A
// durable actor's reply is sent once the handler has returned and its changes are replicated.
// Returns 0.
// Errors: FAASM_ETOOBIG if `len` exceeds the function's output limit; FAASM_EINVAL if the message
// already has a reply.
static __inline__ int actor_reply(const faasm_message *message, const void *data, size_t len)
{
    return actor_reply_result(message, 0, data, len);
}

// Returns 1 if the sender has cancelled the message or its deadline has passed, else 0. The handler
// may then stop early. A durable actor's handler is aborted and rolled back if it runs for another 5 s.
static __inline__ int actor_is_cancelled(const faasm_message *message)
{
    const int flags = __faasm_actor_message_flags(message->handle);
    return flags > 0 && (flags & __FAASM_MESSAGE_CANCELLED) != 0;
}

// Returns this actor's key, which the caller must not free, or NULL with faasm_errno().
static __inline__ const char *actor_key(void) { return __faasm_own_key(); }

// Sends this actor a message of at most 64 KiB after `ms` milliseconds, even if it hibernates. An
// actor has one alarm, which this replaces; a negative `ms` clears it.
// Returns 0. Errors: FAASM_ETOOBIG; FAASM_EPERM if a constructor or a hook of a durable actor calls it.
static __inline__ int actor_alarm(int64_t ms, const void *data, size_t len)
{
    return __faasm_actor_alarm(ms, data, len);
}

// Deletes this actor when the handler has returned. The message still gets its reply.
// Returns 0.
static __inline__ int actor_delete_self(void)
{
    const int existed = __faasm_actor_delete(NULL);
    return existed < 0 ? existed : 0;
}

// --- Concurrent messages ----------------------------------------------------------------------
//
// While the handler of a volatile actor runs, any of its threads can receive further messages, and
// reply in any order. Those that have no reply when the handler returns fail.

// Returns the next message, which the caller must free after replying. Waits for at most `ms`
// milliseconds, or indefinitely if `ms` is negative.
// Errors: NULL with FAASM_EAGAIN if no message arrived in time; FAASM_ECANCELLED if the actor must
// migrate or upgrade, in which case the handler should finish its messages and return; FAASM_EPERM if
// the actor is durable; FAASM_ENOMEM.
static __inline__ faasm_message *actor_receive(int64_t ms) { return __faasm_read_message(__faasm_actor_receive(ms)); }

// Returns a non-blocking descriptor for poll. It becomes readable when actor_receive,
// actor_is_cancelled or await_any may have a new result. Drain it, and then call those functions
// without waiting.
static __inline__ int actor_fd(void) { return __faasm_actor_fd(); }

// --- Hooks ------------------------------------------------------------------------------------

// Defines an optional hook without a return value, which runs whenever the actor's memory has been
// restored: after a hibernation, a migration, a trap or most upgrades. Earlier descriptors and call_ids
// are invalid.
#define FAASM_ACTOR_WAKE()                                                   \
    static void __faasm_wake_hook(void);                                     \
    __FAASM_ACTOR_EXPORT(void, __faasm_on_wake, (void), __faasm_wake_hook()) \
    static void __faasm_wake_hook(void)

// Defines the hook that passes the actor's state to one write_call_output, without changing it,
// and returns 0. An actor can be upgraded only if the code that it already runs has this hook.
#define FAASM_ACTOR_SAVE()                                                     \
    static int __faasm_save_hook(void);                                        \
    __FAASM_ACTOR_EXPORT(int, _faasm_save, (void), return __faasm_save_hook()) \
    static int __faasm_save_hook(void)

// Defines the hook that restores saved state in a new instance, and returns 0. The bytes are valid
// until it returns. If either hook traps or returns anything else, an upgrade changes nothing.
#define FAASM_ACTOR_LOAD(data, len)                                                            \
    static int __faasm_load_hook(const void *, size_t);                                        \
    __FAASM_ACTOR_EXPORT(int, _faasm_load, (void), return __faasm_run_load(__faasm_load_hook)) \
    static int __faasm_load_hook(const void *data, size_t len)

#ifdef __cplusplus
}
#endif

#endif
