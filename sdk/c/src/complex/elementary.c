// The elementary functions of `double complex` and `float complex` numbers.
#include "elementary.h"

#define IN_DOUBLE_PRECISION(name) REPLACEMENT float complex name##f(float complex z) { return name(z); }

IN_DOUBLE_PRECISION(cacos)
IN_DOUBLE_PRECISION(cacosh)
IN_DOUBLE_PRECISION(casin)
IN_DOUBLE_PRECISION(casinh)
IN_DOUBLE_PRECISION(catan)
IN_DOUBLE_PRECISION(catanh)
IN_DOUBLE_PRECISION(ccos)
IN_DOUBLE_PRECISION(ccosh)
IN_DOUBLE_PRECISION(cexp)
IN_DOUBLE_PRECISION(clog)
IN_DOUBLE_PRECISION(csin)
IN_DOUBLE_PRECISION(csinh)
IN_DOUBLE_PRECISION(csqrt)
IN_DOUBLE_PRECISION(ctan)
IN_DOUBLE_PRECISION(ctanh)
