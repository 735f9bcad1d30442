// random_number, random_seed and random_init. Flang's own generator has 31 bits of state and returns its seed first, so
// ranks with consecutive seeds would draw related numbers.
//
// This is SplitMix64 (Steele, Lea and Flood) with a second, keyed round. The seed has gfortran's size: its first word
// is the counter, and the others are hashed into the key. Every bit of the seed therefore affects every number.
#include <pthread.h>
#include <stdbool.h>
#include <stdint.h>
#include <string.h>
#include <unistd.h>

#include "arguments.h"
#include "support.h"

enum { SEED_WORDS = 4 };
static const uint64_t GOLDEN_GAMMA = 0x9e3779b97f4a7c15;

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static uint64_t seed[SEED_WORDS], key;
static bool is_seeded, is_repeatable_stream;

static uint64_t mix(uint64_t x)
{
    x = (x ^ x >> 30) * 0xbf58476d1ce4e5b9;
    x = (x ^ x >> 27) * 0x94d049bb133111eb;
    return x ^ x >> 31;
}

static uint64_t next_bits(int count) { return mix(mix(seed[0] += GOLDEN_GAMMA) ^ key) >> (64 - count); }

// Starts the stream that the first `size` bytes of the seed select.
static void start_stream(size_t size)
{
    memset((char *)seed + size, 0, sizeof seed - size);
    key = 0;
    for (int i = 1; i < SEED_WORDS; i++)
        key = mix(key + GOLDEN_GAMMA + seed[i]);
    is_seeded = true;
}

// Each call from a snapshot starts its own stream, unless the program has chosen the seed.
static void discard_automatic_seed(void) { is_seeded = is_seeded && is_repeatable_stream; }

// As with gfortran, a program that sets no seed gets different numbers in each run and each rank.
static void lock_generator(void)
{
    pthread_mutex_lock(&lock);
    if (is_seeded)
        return;
    if (getentropy(seed, sizeof seed) != 0)
        fail("random_seed: the system provides no entropy");
    if (pthread_atfork(NULL, NULL, discard_automatic_seed) != 0)
        fail("random_seed: out of memory");
    start_stream(sizeof seed);
}

static void fill(const CFI_cdesc_t *array, char *start, int rank)
{
    if (rank > 0) {
        for (CFI_index_t i = 0; i < array->dim[rank - 1].extent; i++)
            fill(array, start + i * array->dim[rank - 1].sm, rank - 1);
    } else if (array->type == CFI_type_double) {
        *(double *)start = (int64_t)next_bits(53) * 0x1p-53;
    } else if (array->type == CFI_type_float) {
        *(float *)start = (int32_t)next_bits(24) * 0x1p-24f;
    } else if (array->type == CFI_type_float128) {
        const long double high = next_bits(64) * 0x1p-64L;
        *(long double *)start = high + next_bits(49) * 0x1p-113L;
    } else {
        fail("random_number: the argument must be real");
    }
}

// A seed may be shorter than random_seed's size. It then becomes the whole state, so that it can restore the stream.
static void transfer_seed(const CFI_cdesc_t *array, bool is_put)
{
    if (array->dim[0].extent < 1)
        fail("random_seed: the array is empty");
    lock_generator();
    size_t size = 0;
    for (CFI_index_t i = 0; i < array->dim[0].extent && size < sizeof seed; i++, size += array->elem_len) {
        char *element = (char *)array->base_addr + i * array->dim[0].sm, *state = (char *)seed + size;
        memcpy(is_put ? state : element, is_put ? element : state, array->elem_len);
    }
    start_stream(size);
    is_repeatable_stream |= is_put;
    pthread_mutex_unlock(&lock);
}

void _FortranARandomNumber(const CFI_cdesc_t *harvest, UNUSED const char *file, UNUSED int line)
{
    lock_generator();
    fill(harvest, harvest->base_addr, harvest->rank);
    pthread_mutex_unlock(&lock);
}

void _FortranARandomNumber16(const CFI_cdesc_t *harvest, const char *file, int line)
{
    _FortranARandomNumber(harvest, file, line);
}

void _FortranARandomInit(bool is_repeatable, UNUSED bool is_image_distinct)
{
    pthread_mutex_lock(&lock);
    is_repeatable_stream = is_repeatable;
    if (is_repeatable)
        start_stream(0);
    else
        is_seeded = false;
    pthread_mutex_unlock(&lock);
}

void _FortranARandomSeedDefaultPut(void) { _FortranARandomInit(false, false); }

void _FortranARandomSeed(const CFI_cdesc_t *size, const CFI_cdesc_t *put, const CFI_cdesc_t *get, const char *file,
                         int line)
{
    if (is_present(size) + is_present(put) + is_present(get) > 1)
        _FortranAReportFatalUserError("random_seed takes at most one argument", file, line);
    if (is_present(size))
        store_integer(size, sizeof seed / size->elem_len);
    else if (is_present(put))
        transfer_seed(put, true);
    else if (is_present(get))
        transfer_seed(get, false);
    else
        _FortranARandomSeedDefaultPut();
}

void _FortranARandomSeedSize(const CFI_cdesc_t *size, const char *file, int line)
{
    _FortranARandomSeed(size, NULL, NULL, file, line);
}

void _FortranARandomSeedPut(const CFI_cdesc_t *put, const char *file, int line)
{
    _FortranARandomSeed(NULL, put, NULL, file, line);
}

void _FortranARandomSeedGet(const CFI_cdesc_t *get, const char *file, int line)
{
    _FortranARandomSeed(NULL, NULL, get, file, line);
}
