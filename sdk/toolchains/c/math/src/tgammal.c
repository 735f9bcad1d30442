// picolibc computes exp(lgamma(x)), which is accurate only where the logarithm is small. The recurrence
// Γ(x + 1) = x Γ(x) moves every argument there, and also makes factorials exact.
#include "wide.h"

// Beyond this magnitude, every result overflows or underflows.
#define MAX_ARGUMENT 1800

long double tgammal(long double x)
{
    if (isnan(x) || (x < 0 && x == floorl(x)))
        return NAN;
    if (fabsl(x) < 0x1p-120L)
        return 1 / x;
    if (fabsl(x) > MAX_ARGUMENT)
        return x > 0 ? HUGE_VALL : fmodl(floorl(x), 2) == 0 ? 0.0L : -0.0L;
    const int ascends = x < 1;
    int exponent = 0, sign;
    Wide product = wide(1);
    while (x < 1 || x > 2) {
        // Only a step away from zero can round, and Γ is insensitive to that between 1/2 and 2.
        product = multiply(product, wide(ascends ? x++ : --x));
        if (fabsl(product.high) > 0x1p8000L) {
            product = multiply(product, wide(0x1p-8000L));
            exponent += 8000;
        }
    }
    const Wide gamma = exact_sum(1, expm1l(lgammal_r(x, &sign)));
    return ascends ? scalbnl(divide(gamma, product).high, -exponent) : scalbnl(multiply(gamma, product).high, exponent);
}
