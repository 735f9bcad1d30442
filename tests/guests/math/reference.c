// Runs on Linux, and writes samples of every function with glibc's results. The argument is the number of random
// samples for each function and precision, which follow those with special values.
#define _GNU_SOURCE
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>

#include "functions.h"

#define COUNT(array) (int)(sizeof(array) / sizeof *(array))
// The first of the special values are combined exhaustively, for functions of 1, 2, 3 and 4 arguments.
static const int COMBINED[] = {0, 54, 30, 12, 8};
static const int DIGITS[] = {24, 53, 113}, MAX_EXPONENT[] = {128, 1024, 16384};

static enum Precision precision;

static Quad rounded(Quad x) { return precision == FLOAT ? (float)x : precision == DOUBLE ? (double)x : x; }
static int between(int low, int high) { return low + lrand48() % (high - low + 1); }
static Quad uniform(void) { return drand48() + (Quad)drand48() * 0x1p-48 + (Quad)drand48() * 0x1p-96; }
static Quad significand_with_sign(void) { return between(0, 1) ? 1 + uniform() : -1 - uniform(); }
static Quad with_exponent(int low, int high) { return ldexpf128(significand_with_sign(), between(low, high)); }
static Quad near(Quad x) { return x * (1 + with_exponent(-DIGITS[precision], -2)); }

static Quad special(int index)
{
    const int top = MAX_EXPONENT[precision];
    const Quad epsilon = ldexpf128(1, 1 - DIGITS[precision]), min = ldexpf128(1, 2 - top);
    const Quad max = ldexpf128(2 - epsilon, top - 1);
    const Quad values[] = {
        0, 1, INFINITY, NAN, max, min * epsilon, min, 0.5, 2, 3, 39, 1 + epsilon, 1 - epsilon / 2, M_PI_2f128,
        logf128(max) + 0.25, logf128(max), logf128(min * epsilon), sqrtf128(max), sqrtf128(min), epsilon,
        1 / epsilon - 0.5, 0.5 - epsilon / 4, 2.5, 10, 1000, top, top + DIGITS[precision] - 10,
    };
    return index % 2 ? -values[index / 2] : values[index / 2];
}

static Quad random_argument(void)
{
    const int top = MAX_EXPONENT[precision], digits = DIGITS[precision];
    switch (between(0, 11)) {
    case 0: return with_exponent(2 - top - digits, top - 1);
    case 1: return with_exponent(-digits - 10, digits + 10);
    case 2: return near(special(between(0, COMBINED[1] - 1)));
    case 3: return special(between(0, COMBINED[1] - 1));
    case 4: return between(-400, 400) / 2.0;
    case 5: return near(between(-40, 40));
    case 6: return near(between(-4, 4) * (between(0, 1) ? 0.5 : M_PI_2f128));
    case 7: return with_exponent(3, 14);
    // A zero of lgamma, or a subnormal number.
    case 8: return between(0, 1) ? near(-2.4570247382208006) : with_exponent(2 - top - digits, 4 - top);
    default: return with_exponent(-4, 3);
    }
}

// The magnitude to which the error of a part is relative, where glibc's method cancels.
static Quad error_scale(const Function *function, const Sample *sample, int part)
{
    const Quad x = sample->arguments[0], y = sample->arguments[1], u = sample->arguments[2], v = sample->arguments[3];
    switch (function->kind) {
    case BESSEL:
        // The amplitude of the oscillation.
        return fabsf128(x) > fabsf128(y) + 0.5 ? 1 / sqrtf128(fabsf128(x)) : 0;
    case COMPLEX_POWER:
        return hypotf128(sample->native[0], sample->native[1]) * (1 + cabsf128(W * clogf128(Z)));
    case COMPLEX_QUOTIENT: {
        const _Complex _Float128 dividend = CMPLXF128(fabsf128(x), fabsf128(y));
        const _Complex _Float128 divisor = CMPLXF128(fabsf128(u), fabsf128(v));
        return part == 0 ? crealf128(dividend / divisor) : cimagf128(dividend / conjf128(divisor));
    }
    default:
        return 0;
    }
}

static int is_reliable(enum Kind kind, const Sample *sample)
{
    const Quad x = sample->arguments[0], y = sample->arguments[1], u = sample->arguments[2], v = sample->arguments[3];
    if (!isfinite(x) || !isfinite(y) || !isfinite(u) || !isfinite(v))
        return 1;
    // If the rounding error of the exponent is large, even the sign of a power is arbitrary.
    if (kind == COMPLEX_POWER)
        return Z == 0 || cabsf128(W * clogf128(Z)) < MAX_EXPONENT[precision] / 2;
    // gcc's division yields NaN for some quotients that overflow.
    return kind != COMPLEX_QUOTIENT || W == 0 || !isunordered(sample->precise[0], sample->precise[1]);
}

static void write_sample(Sample sample)
{
    const Function *function = &functions[sample.function];
    Quad *arguments = sample.arguments;
    if (function->kind == REAL_AND_INTEGER)
        arguments[1] = truncf128(fmaxf128(-0x1p30, fminf128(arguments[1], 0x1p30)));
    if (function->kind == BESSEL && function->arity == 2)
        arguments[1] = between(-3, 12);
    for (int index = 0; index < function->arity; index++)
        arguments[index] = rounded(arguments[index]);
    errno = 0;
    function->call[precision](arguments, sample.native);
    sample.error = PORTABLE_ERRNO;
    const enum Precision highest = function->call[LONG_DOUBLE] ? LONG_DOUBLE : DOUBLE;
    function->call[function->max_ulps == 0 ? precision : highest](arguments, sample.precise);
    for (int part = 0; part < 2; part++) {
        if (function->max_ulps > 0)
            sample.precise[part] = rounded(sample.precise[part]);
        const Quad size = fmaxf128(fabsf128(sample.precise[part]), error_scale(function, &sample, part));
        const int top = MAX_EXPONENT[precision], exponent = fmin(fmax(ilogbf128(size), 2 - top), top - 1);
        sample.ulp[part] = ldexpf128(1, exponent + 1 - DIGITS[precision]);
    }
    if (is_reliable(function->kind, &sample) && fwrite(&sample, sizeof sample, 1, stdout) != 1)
        exit(1);
}

static void sweep(int function, int random_samples)
{
    Sample sample = {.function = function, .precision = precision};
    const int arity = functions[function].arity, values = COMBINED[arity];
    for (int combination = 0; combination < pow(values, arity); combination++) {
        for (int index = 0, rest = combination; index < arity; index++, rest /= values)
            sample.arguments[index] = special(rest % values);
        write_sample(sample);
    }
    for (int round = 0; round < random_samples; round++) {
        for (int index = 0; index < arity; index++)
            sample.arguments[index] = random_argument();
        // Logarithms cancel near the unit circle, and a fused multiply-add near the negated product.
        if (arity == 2 && round % 8 == 0) {
            sincosf128(with_exponent(-20, 2), &sample.arguments[1], &sample.arguments[0]);
            sample.arguments[1] = near(sample.arguments[1]);
        } else if (arity == 3 && round % 4 == 0) {
            sample.arguments[2] = near(-sample.arguments[0] * sample.arguments[1]);
        }
        write_sample(sample);
    }
}

int main(int argc, char **argv)
{
    srand48(1);
    for (int function = 0; function < COUNT(functions); function++)
        for (precision = FLOAT; precision < PRECISIONS && functions[function].call[precision]; precision++)
            sweep(function, atoi(argv[1]));
    return fflush(stdout) != 0;
}
