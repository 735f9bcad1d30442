// Atomic access to what is too large or too loosely aligned for an instruction, as long double and complex
// numbers are: what libatomic has elsewhere. A lock is chosen by the object's address.
#include <stddef.h>
#include <string.h>

#include "futex.h"

#pragma clang diagnostic ignored "-Wunused-parameter"

enum { LOCKS = 64 };

static struct {
    _Alignas(64) word_t mutex;
} locks[LOCKS];

// The compiler knows these names, and lets no function be defined by them.
#define NAMED(name) __asm__("__atomic_" #name)
void locked_load(size_t size, void *object, void *value, int order) NAMED(load);
void locked_store(size_t size, void *object, void *value, int order) NAMED(store);
void locked_exchange(size_t size, void *object, void *value, void *old, int order) NAMED(exchange);
bool locked_compare_exchange(size_t size, void *object, void *expected, void *value, int order, int failure)
    NAMED(compare_exchange);
bool is_lock_free(size_t size, const void *object) NAMED(is_lock_free);

bool is_lock_free(size_t size, const void *object)
{
    return (size == 1 || size == 2 || size == 4 || size == 8) && (uintptr_t)object % size == 0;
}

static word_t *lock(const void *object)
{
    word_t *mutex = &locks[(uintptr_t)object / 16 % LOCKS].mutex;
    mutex_lock(mutex);
    return mutex;
}

#define COMPARE_EXCHANGE(type)                                                                     \
    case sizeof(type): {                                                                           \
        type old, new;                                                                             \
        memcpy(&old, expected, sizeof old);                                                        \
        memcpy(&new, value, sizeof new);                                                           \
        const bool same = atomic_compare_exchange_strong((_Atomic type *)object, &old, new);       \
        memcpy(expected, &old, sizeof old);                                                        \
        return same;                                                                               \
    }

// Other code may use instructions on an object that happens to be aligned for them, so this must too.
bool locked_compare_exchange(size_t size, void *object, void *expected, void *value, int order, int failure)
{
    switch (is_lock_free(size, object) ? size : 0) {
        COMPARE_EXCHANGE(uint8_t)
        COMPARE_EXCHANGE(uint16_t)
        COMPARE_EXCHANGE(uint32_t)
        COMPARE_EXCHANGE(uint64_t)
    }
    word_t *mutex = lock(object);
    const bool same = memcmp(object, expected, size) == 0;
    memcpy(same ? object : expected, same ? value : object, size);
    mutex_unlock(mutex);
    return same;
}

void locked_load(size_t size, void *object, void *value, int order)
{
    if (is_lock_free(size, object)) {
        uint64_t guess = 0, same = 0;
        locked_compare_exchange(size, object, &guess, &same, order, order);
        memcpy(value, &guess, size);
        return;
    }
    word_t *mutex = lock(object);
    memcpy(value, object, size);
    mutex_unlock(mutex);
}

// `value` and `old` may be the same; `old` may be none.
void locked_exchange(size_t size, void *object, void *value, void *old, int order)
{
    if (is_lock_free(size, object)) {
        uint64_t guess = 0;
        while (!locked_compare_exchange(size, object, &guess, value, order, order)) {}
        if (old)
            memcpy(old, &guess, size);
        return;
    }
    word_t *mutex = lock(object);
    for (size_t at = 0; at < size; at++) {
        const char byte = ((char *)object)[at];
        ((char *)object)[at] = ((char *)value)[at];
        if (old)
            ((char *)old)[at] = byte;
    }
    mutex_unlock(mutex);
}

void locked_store(size_t size, void *object, void *value, int order)
{
    locked_exchange(size, object, value, NULL, order);
}

// Aligned objects of 16 bytes have calls of their own.
typedef unsigned __int128 wide_t;
wide_t load_wide(wide_t *object, int order) NAMED(load_16);
void store_wide(wide_t *object, wide_t value, int order) NAMED(store_16);
bool compare_exchange_wide(wide_t *object, wide_t *expected, wide_t value, int order, int failure)
    NAMED(compare_exchange_16);

wide_t load_wide(wide_t *object, int order)
{
    wide_t value;
    locked_load(sizeof value, object, &value, order);
    return value;
}

void store_wide(wide_t *object, wide_t value, int order) { locked_store(sizeof value, object, &value, order); }

bool compare_exchange_wide(wide_t *object, wide_t *expected, wide_t value, int order, int failure)
{
    return locked_compare_exchange(sizeof value, object, expected, &value, order, failure);
}

#define UPDATE(name, result)                                                                       \
    wide_t name##_wide(wide_t *object, wide_t value, int order) NAMED(name##_16);                  \
    wide_t name##_wide(wide_t *object, wide_t value, int order)                                    \
    {                                                                                              \
        word_t *mutex = lock(object);                                                              \
        const wide_t old = *object;                                                                \
        *object = (result);                                                                        \
        mutex_unlock(mutex);                                                                       \
        return old;                                                                                \
    }

UPDATE(exchange, value)
UPDATE(fetch_add, old + value)
UPDATE(fetch_sub, old - value)
UPDATE(fetch_and, old & value)
UPDATE(fetch_or, old | value)
UPDATE(fetch_xor, old ^ value)
UPDATE(fetch_nand, ~(old & value))
