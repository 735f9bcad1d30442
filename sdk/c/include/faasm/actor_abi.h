// The imports and exports behind faasm/actor.h, which is the header that programs use.
#ifndef FAASM_ACTOR_ABI_H
#define FAASM_ACTOR_ABI_H

#include "scheduling.h"

// Defines a function that the host calls. An exception that leaves it is reported as in main.
#if defined(__cpp_exceptions)
#include <exception>
#define __FAASM_ACTOR_EXPORT(result, name, parameters, statement)   \
    extern "C" result name parameters;                              \
    result name parameters try { statement; } catch (...) { ::std::terminate(); }
#elif defined(__cplusplus)
#define __FAASM_ACTOR_EXPORT(result, name, parameters, statement)   \
    extern "C" result name parameters;                              \
    result name parameters { statement; }
#else
#define __FAASM_ACTOR_EXPORT(result, name, parameters, statement)   \
    result name parameters;                                         \
    result name parameters { statement; }
#endif

#ifdef __cplusplus
extern "C" {
#endif

enum { __FAASM_TARGET_MUST_EXIST = 1 };
enum { __FAASM_MESSAGE_ALARM = 1, __FAASM_MESSAGE_CANCELLED = 4 };

// The recipient of a message, as the host takes it.
struct __faasm_actor_target {
    uint32_t size;
    // The address of a __faasm_host_options.
    uint32_t options;
    uint32_t function, function_len;
    uint32_t key, key_len;
    uint64_t generation;
    uint32_t idempotency_key, idempotency_len;
    uint32_t flags, reserved;
};

static __inline__ struct __faasm_actor_target __faasm_target(const char *function, const char *key)
{
    struct __faasm_actor_target target;
    __builtin_memset(&target, 0, sizeof target);
    target.size = sizeof target;
    target.function = __faasm_address(function);
    target.function_len = function ? __faasm_length(__builtin_strlen(function)) : 0;
    target.key = __faasm_address(key);
    target.key_len = key ? __faasm_length(__builtin_strlen(key)) : 0;
    return target;
}

#define __FAASM_IMPORT(name) __attribute__((import_module("faasm"), import_name(#name))) __faasm_##name
int32_t __FAASM_IMPORT(actor_call)(const struct __faasm_actor_target *, const void *, size_t);
int32_t __FAASM_IMPORT(actor_post)(const struct __faasm_actor_target *, const void *, size_t);
int32_t __FAASM_IMPORT(actor_delete)(const struct __faasm_actor_target *);
int64_t __FAASM_IMPORT(actor_generation)(const struct __faasm_actor_target *);
int32_t __FAASM_IMPORT(call_release)(int32_t);
int32_t __FAASM_IMPORT(actor_key)(char *, size_t);
int32_t __FAASM_IMPORT(actor_reply)(int32_t, int32_t, const void *, size_t);
int32_t __FAASM_IMPORT(actor_alarm)(int64_t, const void *, size_t);
int32_t __FAASM_IMPORT(actor_message_size)(int32_t);
int32_t __FAASM_IMPORT(actor_message_read)(int32_t, void *, size_t);
int32_t __FAASM_IMPORT(actor_message_flags)(int32_t);
int32_t __FAASM_IMPORT(actor_receive)(int64_t);
int32_t __FAASM_IMPORT(actor_fd)(void);
#undef __FAASM_IMPORT

#ifdef __cplusplus
}
#endif

#endif
