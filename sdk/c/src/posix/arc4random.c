// arc4random, from the host's generator. Some libcs expand a seed instead, which a snapshot would repeat in every call.
#include <stdint.h>
#include <stdlib.h>
#include <unistd.h>
#include <wasi/api.h>

#include "../snapshot.h"

#define WEAK __attribute__((weak))
// So many numbers are fetched with one host call.
#define BATCH 16

static _Thread_local uint32_t numbers[BATCH];
static _Thread_local unsigned remaining;

static void fill(void *buffer, size_t size)
{
    if (__wasi_random_get(buffer, size) != 0)
        abort();
}

WEAK void arc4random_buf(void *buffer, size_t size) { fill(buffer, size); }

WEAK uint32_t arc4random(void)
{
    if (remaining == 0) {
        fill(numbers, sizeof numbers);
        remaining = BATCH;
    }
    const uint32_t number = numbers[--remaining];
    numbers[remaining] = 0;
    return number;
}

WEAK uint32_t arc4random_uniform(uint32_t bound)
{
    if (bound < 2)
        return 0;
    // Rejecting the 2^32 mod `bound` smallest numbers leaves each remainder equally likely.
    const uint32_t smallest = -bound % bound;
    uint32_t number;
    do
        number = arc4random();
    while (number < smallest);
    return number % bound;
}

void faasm_prepare_arc4random(void) { remaining = 0; }
