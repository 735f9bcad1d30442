// musl's lgamma, except near the zeros on the negative axis, where its reflection formula cancels.
#pragma push_macro("__lgamma_r")
#undef __lgamma_r
#define __lgamma_r musl_lgamma
static double musl_lgamma(double x, int *sign);
#include "math/lgamma_r.c"
#pragma pop_macro("__lgamma_r")

double __lgamma_r(double x, int *sign)
{
    const double result = musl_lgamma(x, sign);
    return x < -2 && fabs(result) < -x ? (double)logl(fabsl(tgammal(x))) : result;
}
