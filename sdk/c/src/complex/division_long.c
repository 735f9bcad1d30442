// Division of `long double complex` numbers.
#define LONG_DOUBLE
#include "division.h"

REPLACEMENT Complex __divtc3(Real a, Real b, Real c, Real d) { return divide(a, b, c, d); }
