// Thread-specific data.
#include "thread.h"

// A key's version is odd while it exists. A value that was set under another version is none.
static struct {
    atomic_uint version;
    void (*_Atomic destroy)(void *);
} keys[PTHREAD_KEYS_MAX];

static _Thread_local struct {
    unsigned version;
    void *value;
} values[PTHREAD_KEYS_MAX];
// This thread has set no key from this one on.
static _Thread_local pthread_key_t unused_from;

void __faasm_destroy_keys(void);

int pthread_key_create(pthread_key_t *key, void (*destroy)(void *))
{
    for (pthread_key_t at = 0; at < PTHREAD_KEYS_MAX; at++) {
        unsigned version = keys[at].version;
        if (version % 2 == 0 && atomic_compare_exchange_strong(&keys[at].version, &version, version + 1)) {
            keys[at].destroy = destroy;
            *key = at;
            return 0;
        }
    }
    return EAGAIN;
}

static int exists(pthread_key_t key) { return key < PTHREAD_KEYS_MAX && keys[key].version % 2 == 1; }

int pthread_key_delete(pthread_key_t key)
{
    if (!exists(key))
        return EINVAL;
    keys[key].version++;
    return 0;
}

void *pthread_getspecific(pthread_key_t key)
{
    return key < PTHREAD_KEYS_MAX && values[key].version == keys[key].version ? values[key].value : NULL;
}

int pthread_setspecific(pthread_key_t key, const void *value)
{
    if (!exists(key))
        return EINVAL;
    values[key].version = keys[key].version;
    values[key].value = (void *)value;
    unused_from = key < unused_from ? unused_from : key + 1;
    return 0;
}

// Destructors may set values again.
void __faasm_destroy_keys(void)
{
    for (int round = 0, has_run = 1; round < PTHREAD_DESTRUCTOR_ITERATIONS && has_run; round++) {
        has_run = 0;
        for (pthread_key_t key = 0; key < unused_from; key++) {
            void (*const destroy)(void *) = keys[key].destroy;
            void *const value = pthread_getspecific(key);
            if (value == NULL || destroy == NULL)
                continue;
            values[key].value = NULL;
            destroy(value);
            has_run = 1;
        }
    }
}
