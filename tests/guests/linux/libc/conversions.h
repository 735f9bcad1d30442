// Shared by the tests of conversions, which print one digest for each group of pseudo-random cases. Compile with
// -DVERBOSE to print every case, and with -DSCALE=1000 for a thorough run.
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#ifndef SCALE
#define SCALE 1
#endif
#define COUNT(array) (sizeof(array) / sizeof *(array))
#define PICK(array) (array)[below(COUNT(array))]

static uint64_t random_state = 1, digest;

// SplitMix64. Call it at most once per expression, because gcc and clang evaluate operands in different orders.
static inline uint64_t random_bits(void)
{
    uint64_t bits = random_state += 0x9e3779b97f4a7c15;
    bits = (bits ^ bits >> 30) * 0xbf58476d1ce4e5b9;
    bits = (bits ^ bits >> 27) * 0x94d049bb133111eb;
    return bits ^ bits >> 31;
}

static inline int below(int limit) { return (int)(random_bits() % (unsigned)limit); }

// Of any magnitude, so that all lengths occur.
static inline uint64_t random_integer(void)
{
    const int shift = below(64);
    return random_bits() >> shift;
}

static inline double double_of(uint64_t bits)
{
    double value;
    memcpy(&value, &bits, sizeof value);
    return value;
}

// Any bit pattern, subnormal numbers, ties for decimal rounding, neighbours of powers of ten, and ordinary numbers.
static inline double random_double(void)
{
    const uint64_t bits = random_bits();
    double power = 1;
    switch (below(6)) {
    case 0:
        return double_of(bits);
    case 1:
        return double_of(bits >> (11 + below(53)));
    case 2:
        power = 1ULL << below(24);
        return (double)(bits >> (11 + below(53))) / power;
    case 3:
        for (int i = below(23); i > 0; i--)
            power *= 10;
        return (bits & 1 ? power : 1 / power) * (1 + (below(9) - 4) * 0x1p-53);
    case 4:
        return (double)(int16_t)bits / 1000;
    default:
        return double_of((bits & 0x800fffffffffffff) | (uint64_t)(950 + below(150)) << 52);
    }
}

static inline void record(const char *input, const char *text, uint64_t number)
{
#ifdef VERBOSE
    printf("%s -> %s %llx\n", input, text, (unsigned long long)number);
#else
    (void)input;
#endif
    for (; *text != '\0'; text++)
        digest = (digest ^ (unsigned char)*text) * 0x100000001b3;
    digest = ((digest << 5 | digest >> 59) ^ number) * 0x9e3779b97f4a7c15;
}

static inline void run(const char *name, void (*one_case)(void), int count)
{
    digest = 0;
    for (int i = 0; i < count * SCALE; i++)
        one_case();
    printf("%s: %016llx\n", name, (unsigned long long)digest);
}
