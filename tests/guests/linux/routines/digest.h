// Pseudo-random input, and a digest of many results that is the same on every platform.
#include <inttypes.h>
#include <stdio.h>

static uint64_t random_state = 1, digest_state;

static inline uint64_t random_word(void)
{
    random_state = random_state * 6364136223846793005u + 1442695040888963407u;
    return (random_state ^ random_state >> 32) * 0x9e3779b97f4a7c15;
}

static inline unsigned random_below(unsigned limit) { return (unsigned)(random_word() >> 32) % limit; }

static inline void digest(int64_t value)
{
    digest_state = ((digest_state << 23 | digest_state >> 41) + (uint64_t)value + 1) * 0x9e3779b97f4a7c15;
}

static inline void print_digest(const char *name)
{
    printf("%s: %016" PRIx64 "\n", name, digest_state);
    digest_state = 0;
}
