// Loops with `ordered(n)`, whose iterations wait for certain earlier ones: a bit says that one is done.
#include "runtime.h"

// clang counts each loop of the nest from 0, and gives the number of its iterations as `count`.
typedef struct {
    int64_t lower, count, step;
} dimension_t;

void __kmpc_doacross_init(CALLER, int32_t dimensions, const dimension_t *loops)
{
    member_t *self = this_member();
    if (self->team->size == 1 || !(self->doacross = __omp_enter_slot(self)))
        return;
    self->dimensions = dimensions;
    self->extents = __omp_allocate((size_t)dimensions, sizeof *self->extents);
    uint64_t bits = 1;
    for (int at = 0; at < dimensions; at++) {
        self->extents[at] = loops[at].count > 0 ? loops[at].count : 0;
        if (__builtin_mul_overflow(bits, (uint64_t)self->extents[at], &bits) || bits / 8 > INT32_MAX)
            __omp_fail("a loop with ordered(%d) has too many iterations to track (one bit each)", dimensions);
    }
    if (self->doacross->posted)
        return;
    word_t *none = NULL, *posted = __omp_allocate((size_t)(bits / 32 + 1), sizeof *posted);
    if (!atomic_compare_exchange_strong(&self->doacross->posted, &none, posted))
        free(posted);
}

// The word that has an iteration's bit; none if there is no such iteration, or nobody to wait for.
static word_t *word_of(const member_t *self, const int64_t *iteration, uint32_t *bit)
{
    if (!self->doacross)
        return NULL;
    int64_t number = 0;
    for (int at = 0; at < self->dimensions; at++) {
        if (iteration[at] < 0 || iteration[at] >= self->extents[at])
            return NULL;
        number = number * self->extents[at] + iteration[at];
    }
    *bit = 1u << number % 32;
    return self->doacross->posted + number / 32;
}

void __kmpc_doacross_wait(CALLER, const int64_t *iteration)
{
    member_t *self = this_member();
    uint32_t bit;
    word_t *word = word_of(self, iteration, &bit);
    if (word)
        __omp_wait(self, (wait_t){word, bit, bit, .cancellable = true});
}

void __kmpc_doacross_post(CALLER, const int64_t *iteration)
{
    member_t *self = this_member();
    uint32_t bit;
    word_t *word = word_of(self, iteration, &bit);
    if (!word)
        return;
    *word |= bit;
    __omp_announce(self->team, word);
}

void __kmpc_doacross_fini(CALLER)
{
    member_t *self = this_member();
    if (self->doacross)
        free(self->extents);
    __omp_leave_slot(self, &self->doacross);
}
