// Prints a digest of each intrinsic's results for special and ordinary operands.
#include <immintrin.h>
#include <math.h>
#include <string.h>

#include "../linux/routines/digest.h"

typedef union {
    __m128 ps;
    __m128d pd;
    __m128i si;
    __m256 wide_ps;
    __m256d wide_pd;
    float floats[8];
    double doubles[4];
    int ints[8];
} Vector;

// The type of the lanes. NaNs are all treated as equal, because their signs are not specified.
enum Lanes { INT, FLOAT, DOUBLE };

#define REAL(X, s, lanes, array) \
    X(_mm_movemask_##s, lanes, INT, a->s) \
    X(_mm_min_##s, lanes, lanes, a->s, b->s) \
    X(_mm_max_##s, lanes, lanes, a->s, b->s) \
    X(_mm_sqrt_##s, lanes, lanes, a->s) \
    X(_mm_hadd_##s, lanes, lanes, a->s, b->s) \
    X(_mm_fmsub_##s, lanes, lanes, a->s, b->s, a->s * b->s) \
    X(_mm_cvtepi32_##s, INT, lanes, a->si) \
    X(_mm256_set1_##s, lanes, lanes, a->array[0]) \
    X(_mm256_min_##s, lanes, lanes, a->wide_##s, b->wide_##s) \
    X(_mm256_max_##s, lanes, lanes, a->wide_##s, b->wide_##s) \
    X(_mm256_sqrt_##s, lanes, lanes, a->wide_##s) \
    X(_mm256_hadd_##s, lanes, lanes, a->wide_##s, b->wide_##s) \
    X(_mm256_fnmadd_##s, lanes, lanes, a->wide_##s, b->wide_##s, a->wide_##s) \
    X(_mm256_extractf128_##s, lanes, lanes, a++->wide_##s, 1)
#define SHIFT(X, name) X(_mm_##name, INT, INT, a->si, b->ints[0] & 127)
#define ALL(X) \
    REAL(X, ps, FLOAT, floats) \
    REAL(X, pd, DOUBLE, doubles) \
    SHIFT(X, slli_epi16) SHIFT(X, slli_epi32) SHIFT(X, slli_epi64) SHIFT(X, srai_epi16) \
    SHIFT(X, srli_epi16) SHIFT(X, srli_epi32) SHIFT(X, srli_epi64) SHIFT(X, srai_epi32) \
    X(_mm_movemask_epi8, INT, INT, a->si) \
    X(_mm_max_epi32, INT, INT, a->si, b->si) \
    X(_mm_cvttps_epi32, FLOAT, INT, a->ps) \
    X(_mm_cvtps_epi32, FLOAT, INT, a->ps) \
    X(_mm_cvtps_pd, FLOAT, DOUBLE, a->ps) \
    X(_mm_cvtpd_ps, DOUBLE, FLOAT, a->pd)

#define DEFINE(name, input, output, ...) \
    void test##name(Vector *result, const Vector *a, const Vector *b) \
    { \
        const __auto_type value = name(__VA_ARGS__); \
        memcpy(result, &value, sizeof value); \
    }
ALL(DEFINE)

static Vector operand(enum Lanes lanes)
{
    static const double values[] = {0,   -0.0, 0.1,    -1.7,    2.5,   3.5,      -0.5,      1e-40,
                                    3e9, -3e9, 0x1p31, -0x1p31, 1e300, INFINITY, -INFINITY, NAN};
    Vector vector;
    for (int lane = 0; lane < 8; lane++) {
        if (lanes == INT)
            vector.ints[lane] = (int)(random_word() >> 32);
        else if (lanes == FLOAT)
            vector.floats[lane] = (float)values[random_below(16)];
        else
            vector.doubles[lane / 2] = values[random_below(16)];
    }
    return vector;
}

static void check(void (*test)(Vector *, const Vector *, const Vector *), enum Lanes input, enum Lanes output)
{
    for (int round = 0; round < 1000; round++) {
        Vector a = operand(input), b = operand(input), result = {.ints = {0}};
        test(&result, &a, &b);
        for (int lane = 0; lane < 8; lane++) {
            const double value = output == FLOAT ? result.floats[lane] : result.doubles[lane / 2];
            digest(output != INT && isnan(value) ? -1 : result.ints[lane]);
        }
    }
}

int main(void)
{
#define CHECK(name, input, output, ...) check(test##name, input, output), print_digest(#name);
    ALL(CHECK)
    return 0;
}
