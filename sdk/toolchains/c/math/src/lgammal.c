// picolibc's lgammal, except near the zeros on the negative axis, where its reflection formula cancels.
#include "picolibc.h"
#include "wide.h"

#define lgammal_r picolibc_lgamma
static long double picolibc_lgamma(long double x, int *sign);
#include "ld128/e_lgammal_r.c"
#undef lgammal_r

static const Wide LOG_2 = {0x1.62e42fefa39ef35793c7673007e6p-1L, -0x1.2a17e1979b31ace93a4ebe5d148fp-117L};
static const Wide LOG_SQRT_2_PI = {0x1.d67f1c864beb4a69297920028832p-1L, 0x1.011e7d847c689a2c5a6ef635189ap-115L};

// From this argument on, these terms of Stirling's series have the precision of a Wide.
#define STIRLING_START 128
#define STIRLING_TERMS 20
// The Bernoulli numbers B2, B4, ..., as fractions.
static const long double BERNOULLI[STIRLING_TERMS][2] = {
    {1.0L, 6}, {-1.0L, 30}, {1.0L, 42}, {-1.0L, 30}, {5.0L, 66}, {-691.0L, 2730}, {7.0L, 6}, {-3617.0L, 510},
    {43867.0L, 798}, {-174611.0L, 330}, {854513.0L, 138}, {-236364091.0L, 2730}, {8553103.0L, 6},
    {-23749461029.0L, 870}, {8615841276005.0L, 14322}, {-7709321041217.0L, 510}, {2577687858367.0L, 6},
    {-26315271553053477373.0L, 1919190}, {2929993913841559.0L, 6}, {-261082718496449122051.0L, 13530},
};

// log |x|, from the series of log(m) = 2 atanh((m - 1) / (m + 1)) for m between 2/3 and 4/3.
static Wide wide_log(Wide x)
{
    const int exponent = ilogbl(1.5L * x.high);
    const Wide m = multiply(x, wide(scalbnl(copysignl(1, x.high), -exponent)));
    const Wide ratio = divide(subtract(m, wide(1)), add(m, wide(1))), square = multiply(ratio, ratio);
    Wide series = wide(0);
    for (int n = 95; n > 0; n -= 2)
        series = add(multiply(series, square), divide(wide(2), wide(n)));
    return add(multiply(series, ratio), multiply(LOG_2, wide(exponent)));
}

static Wide wide_lgamma(Wide x)
{
    Wide product = wide(1), series = wide(0);
    for (; x.high < STIRLING_START; x = add(x, wide(1)))
        product = multiply(product, x);
    const Wide square = multiply(x, x);
    for (int k = STIRLING_TERMS; k > 0; k--) {
        const long double *fraction = BERNOULLI[k - 1];
        series = add(divide(series, square), divide(wide(fraction[0]), wide(fraction[1] * (2 * k * (2 * k - 1)))));
    }
    const Wide leading = subtract(multiply(subtract(x, wide(0.5L)), wide_log(x)), x);
    return add(subtract(leading, wide_log(product)), add(LOG_SQRT_2_PI, divide(series, x)));
}

long double __lgammal_r(long double x, int *sign)
{
    const long double result = picolibc_lgamma(x, sign);
    if (!(x < -2 && fabsl(result) < -x))
        return result;
    return fabsl(result) < 0.5L ? wide_lgamma(wide(x)).high : logl(fabsl(tgammal(x)));
}

weak_alias(__lgammal_r, lgammal_r);

long double lgammal(long double x) { return lgammal_r(x, &__signgam); }
