// Repeats the calls that it reads from stdin. Prints "swept NAME ULPS" for each function, and the first wrong results.
#define _GNU_SOURCE
#include <errno.h>
#include <stdio.h>

#include "functions.h"

#define MAX_REPORTS 2

static struct {
    int samples, failures;
    double max_ulps;
} totals[sizeof functions / sizeof *functions][PRECISIONS];

static double ulps_between(Quad actual, Quad expected, Quad ulp, int has_sign)
{
    if (isnan(actual) || isnan(expected))
        return isnan(actual) && isnan(expected) ? 0 : INFINITY;
    if (actual == expected)
        return !has_sign || !signbit(actual) == !signbit(expected) ? 0 : INFINITY;
    return fabsl(actual - expected) / ulp;
}

static double error_of(const Sample *sample, const Quad *results, const Quad *expected)
{
    const enum Kind kind = functions[sample->function].kind;
    // Annex G leaves most signs unspecified beside a NaN.
    const int has_nan = isunordered(expected[0], expected[1]) || isunordered(sample->arguments[0], sample->arguments[1]);
    // A number with one infinite part is infinite, whatever gcc's division leaves in the other.
    if (kind == COMPLEX_QUOTIENT && (isinf(sample->precise[0]) || isinf(sample->precise[1])))
        return isinf(results[0]) || isinf(results[1]) ? 0 : INFINITY;
    const int has_signed_zero = kind == BESSEL ? isfinite(sample->arguments[0]) : kind <= COMPLEX;
    double error = 0;
    for (int part = 0; part < 2; part++) {
        const Quad actual = kind >= COMPLEX && has_nan ? copysignl(results[part], expected[part]) : results[part];
        error = fmax(error, ulps_between(actual, expected[part], sample->ulp[part], has_signed_zero));
    }
    return error;
}

static void check(const Sample *sample)
{
    const Function *function = &functions[sample->function];
    __auto_type total = &totals[sample->function][sample->precision];
    Quad results[2] = {0};
    errno = 0;
    function->call[sample->precision](sample->arguments, results);
    const int error = PORTABLE_ERRNO;
    const double ulps = fmin(error_of(sample, results, sample->native), error_of(sample, results, sample->precise));
    total->samples++;
    total->max_ulps = fmax(total->max_ulps, ulps);
    // At the threshold of underflow, errno depends on the last bit.
    const int is_borderline = results[0] + sample->native[0] != 0 && fabsl(results[0]) <= sample->ulp[0];
    const int has_wrong_errno = function->kind < FUSED && error != sample->error && !is_borderline;
    if ((ulps <= function->max_ulps && !has_wrong_errno) || total->failures++ >= MAX_REPORTS)
        return;
    printf("%s(", function->names[sample->precision]);
    for (int index = 0; index < function->arity; index++)
        printf("%s%La", index ? ", " : "", sample->arguments[index]);
    printf(") is (%Lg, %Lg) with errno %c, not (%Lg, %Lg) with %c: %.3g ulp\n", results[0], results[1], error,
           sample->native[0], sample->native[1], sample->error, ulps);
}

int main(void)
{
    static Sample samples[4096];
    for (size_t count; (count = fread(samples, sizeof *samples, sizeof samples / sizeof *samples, stdin)) > 0;)
        for (size_t index = 0; index < count; index++)
            check(&samples[index]);
    for (size_t index = 0; index < sizeof functions / sizeof *functions; index++)
        for (int precision = FLOAT; precision < PRECISIONS; precision++)
            if (totals[index][precision].samples > 0)
                printf("swept %s %.3g\n", functions[index].names[precision], totals[index][precision].max_ulps);
    return ferror(stdin);
}
