// 128-bit division, binary128 arithmetic, fma, fmod, sines and complex division.
// cc: -fno-builtin
#define _GNU_SOURCE
#include <complex.h>
#include <float.h>
#include <math.h>
#include <string.h>

#include "digest.h"

#ifndef ROUNDS
#define ROUNDS 50000
#endif

typedef unsigned __int128 uint128;
#if LDBL_MANT_DIG == 113
typedef long double Quad;
#else
typedef __float128 Quad;
#endif

// Long runs of equal bits provoke carries, ties and wrong estimates of a quotient.
static uint128 random_bits(void)
{
    uint128 bits = 0;
    if (random_below(2)) {
        bits = (uint128)random_word() << 64;
        bits |= random_word();
    }
    for (unsigned runs = random_below(5); runs > 0; runs--)
        bits ^= ~(uint128)0 << random_below(128);
    return bits;
}

// A biased exponent near one of the ends or the middle of its range.
static unsigned random_exponent(unsigned max)
{
    const unsigned distance = random_below(random_below(2) ? 3 : 130);
    const unsigned choices[] = {distance, max - distance, max / 2 + distance, max / 2 - distance, random_below(max)};
    return choices[random_below(5)];
}

static Quad random_quad(void)
{
    uint128 bits = random_bits() & ~((uint128)0x7fff << 112);
    bits |= (uint128)(random_below(4) ? random_exponent(0x7fff) : 0x3fff - 1023 + random_exponent(2100) - 54) << 112;
    Quad value;
    memcpy(&value, &bits, sizeof value);
    return value;
}

static double random_double(void)
{
    uint64_t bits = (uint64_t)random_bits() & ~(0x7ffull << 52);
    bits |= (uint64_t)random_exponent(0x7ff) << 52;
    double value;
    memcpy(&value, &bits, sizeof value);
    return value;
}

static void digest_wide(uint128 bits)
{
    digest((int64_t)bits);
    digest((int64_t)(bits >> 64));
}

static void digest_number(Quad value)
{
    uint128 bits = 1;
    if (value == value)
        memcpy(&bits, &value, sizeof bits);
    digest_wide(bits);
}

static void divide_integers(void)
{
    uint128 dividend = random_bits(), divisor = random_bits();
    dividend >>= random_below(2) ? 0 : random_below(128);
    divisor >>= random_below(128);
    if (divisor == 0 || divisor == ~(uint128)0)
        return;
    digest_wide(dividend / divisor);
    digest_wide(dividend % divisor);
    digest_wide(dividend * divisor);
    const __int128 signed_divisor = (__int128)(random_below(2) ? divisor : ~divisor);
    digest_wide((uint128)((__int128)dividend / signed_divisor));
    digest_wide((uint128)((__int128)dividend % signed_divisor));
}

static void compute_quads(void)
{
    const Quad left = random_quad(), right = random_quad();
    digest_number(left + right);
    digest_number(left - right);
    digest_number(left * right);
    digest_number(left / right);
    digest_number(left * right / left - right);
    volatile double narrowed = (double)left;
    digest_number(narrowed);
    digest_number(random_double());
}

static void compute_exact_functions(void)
{
    const double x = random_double(), y = random_double(), z = random_double();
    digest_number(fmod(x, y));
    digest_number(fmodf((float)x, (float)y));
    digest_number(fma(x, y, z));
    digest_number(fma(x, y, -x * y));
}

// Digests whether the error is below one unit in the last place.
static void check_error(double actual, long double expected, int precision)
{
    int exponent;
    frexpl(expected, &exponent);
    const int is_close = actual == expected || fabsl(actual - expected) < ldexpl(1, exponent - precision);
    digest(is_close || (isnan(actual) && isnan(expected)));
}

static void compute_sines(void)
{
    double x = random_double(), sine, cosine;
    const int exponent = (int)random_below(48) - 64;
    if (exponent < -40)
        x = ldexp((double)(int64_t)random_word(), exponent);
    if (random_below(4) == 0)
        x = rint(x) * M_PI_2;
    sincos(x, &sine, &cosine);
    check_error(sine, sinl(x), DBL_MANT_DIG);
    check_error(cosine, cosl(x), DBL_MANT_DIG);
    check_error(tan(x), tanl(x), DBL_MANT_DIG);
    check_error(sinf((float)x), sinl((float)x), FLT_MANT_DIG);
    check_error(cosf((float)x), cosl((float)x), FLT_MANT_DIG);
    digest(isnan(sine) || (sine == sin(x) && cosine == cos(x)));
}

static void divide_complex(void)
{
    volatile double parts[4];
    for (int index = 0; index < 4; index++)
        parts[index] = (double)(int64_t)random_word();
    const double complex quotient = CMPLX(parts[0], parts[1]) / CMPLX(parts[2], parts[3]);
    const double scale = ldexp(1, (int)random_below(1900) - 1000);
    const double complex scaled = CMPLX(parts[0] * scale, parts[1] * scale) / CMPLX(parts[2] * scale, parts[3] * scale);
    digest(cabs(quotient * CMPLX(parts[2], parts[3]) / CMPLX(parts[0], parts[1]) - 1) < 1e-14);
    digest(cabs(scaled - quotient) < 1e-14 * cabs(quotient));
}

static void repeat(const char *name, void (*step)(void), int rounds)
{
    for (int round = 0; round < rounds; round++)
        step();
    print_digest(name);
}

int main(void)
{
    repeat("128-bit integers", divide_integers, ROUNDS);
    repeat("binary128", compute_quads, ROUNDS);
    repeat("fma and fmod", compute_exact_functions, ROUNDS);
    repeat("sines", compute_sines, ROUNDS / 10);
    repeat("complex division", divide_complex, ROUNDS / 10);

    // The double that is closest to a multiple of pi/2.
    printf("%.11e %g %g\n", cos(0x1.6ac5b262ca1ffp+849), sin(-0.0), sinf(-0.0f));
    static volatile double values[] = {0, 2, INFINITY};
    for (int index = 0; index < 81; index++) {
        const double complex quotient =
            CMPLX(values[index % 3], values[index / 3 % 3]) / CMPLX(values[index / 9 % 3], values[index / 27]);
        printf("%g%c", fabs(cabs(quotient)), index % 9 == 8 ? '\n' : ' ');
    }
    return 0;
}
