// random and rand as glibc has them: who compares results with those of a workstation needs the same
// numbers.
#define _GNU_SOURCE
#include <errno.h>
#include <stdint.h>
#include <stdlib.h>

#include "../locked.h"

#define KINDS 5

// Generators by the memory that they are given: each word is the sum of two before it.
static const struct {
    size_t bytes;
    int degree, separation;
} kinds[KINDS] = {{8, 0, 0}, {32, 7, 3}, {64, 15, 1}, {128, 31, 3}, {256, 63, 1}};

// The first word of the memory says how to go on with the others.
static int32_t usual[32];
static struct random_data now;
LOCK(generator);

int random_r(struct random_data *data, int32_t *result)
{
    uint32_t *const words = (uint32_t *)data->__faasm_words + 1;
    const int degree = kinds[data->__faasm_kind].degree, at = data->__faasm_at;
    if (degree == 0) {
        words[0] = (words[0] * 1103515245 + 12345) & INT32_MAX;
        *result = (int32_t)words[0];
        return 0;
    }
    int front = at + kinds[data->__faasm_kind].separation;
    if (front >= degree)
        front -= degree;
    words[front] += words[at];
    *result = (int32_t)(words[front] >> 1);
    data->__faasm_at = at + 1 < degree ? at + 1 : 0;
    return 0;
}

int srandom_r(unsigned seed, struct random_data *data)
{
    int32_t *const words = data->__faasm_words + 1, unused;
    const int degree = kinds[data->__faasm_kind].degree;
    data->__faasm_at = 0;
    words[0] = seed != 0 ? (int32_t)seed : 1;
    for (int i = 1; i < degree; i++) {
        const int64_t next = 16807 * (int64_t)words[i - 1] % INT32_MAX;
        words[i] = (int32_t)(next < 0 ? next + INT32_MAX : next);
    }
    for (int i = 0; i < 10 * degree; i++)
        random_r(data, &unused);
    return 0;
}

static void rest(struct random_data *data)
{
    if (data->__faasm_words != NULL)
        data->__faasm_words[0] = data->__faasm_at * KINDS + data->__faasm_kind;
}

int initstate_r(unsigned seed, char *memory, size_t size, struct random_data *data)
{
    int kind = KINDS - 1;
    while (kind >= 0 && kinds[kind].bytes > size)
        kind--;
    if (kind < 0) {
        errno = EINVAL;
        return -1;
    }
    rest(data);
    *data = (struct random_data){(int32_t *)memory, kind, 0};
    srandom_r(seed, data);
    rest(data);
    return 0;
}

int setstate_r(char *memory, struct random_data *data)
{
    int32_t *const words = (int32_t *)memory;
    rest(data);
    *data = (struct random_data){words, words[0] % KINDS, words[0] / KINDS};
    return 0;
}

static struct random_data *begun(void)
{
    if (now.__faasm_words == NULL)
        initstate_r(1, (char *)usual, sizeof usual, &now);
    return &now;
}

char *initstate(unsigned seed, char *memory, size_t size)
{
    LOCKED(generator);
    char *before = (char *)begun()->__faasm_words;
    return initstate_r(seed, memory, size, &now) == 0 ? before : NULL;
}

char *setstate(char *memory)
{
    LOCKED(generator);
    char *before = (char *)begun()->__faasm_words;
    setstate_r(memory, &now);
    return before;
}

long random(void)
{
    LOCKED(generator);
    int32_t result;
    random_r(begun(), &result);
    return result;
}

void srandom(unsigned seed)
{
    LOCKED(generator);
    srandom_r(seed, begun());
}

int rand(void) { return (int)random(); }

void srand(unsigned seed) { srandom(seed); }

int rand_r(unsigned *seed)
{
    unsigned next = *seed, result = 0;
    const unsigned ranges[] = {2048, 1024, 1024};
    for (int part = 0; part < 3; part++) {
        next = next * 1103515245 + 12345;
        result = (result << 10) ^ (next / 65536 % ranges[part]);
    }
    *seed = next;
    return (int)result;
}
