// Wrappers that set errno as glibc does. Each macro defines the function `name` of a floating-point type, from the
// function `unchecked_name`, which is inlined.
#define _GNU_SOURCE
#include <errno.h>
#include <math.h>

#include "libm.h"

// Through this function, one object works whether or not errno is thread-local.
int *__errno_location(void);
// libm.h declares this function only for the other precisions.
long double __lgammal_r(long double x, int *sign);

#define UNLIKELY(condition) __builtin_expect(!!(condition), 0)

#define WRAPPER(type, name, parameters, arguments, second, underflows)                                                 \
    type name parameters                                                                                               \
    {                                                                                                                  \
        const type result = unchecked_##name arguments;                                                                \
        if (UNLIKELY(!isfinite(result) || (underflows))) {                                                             \
            if (isnan(result) ? !isnan(x) && !isnan(second) : isfinite(x) && isfinite(second))                         \
                *__errno_location() = isnan(result) ? EDOM : ERANGE;                                                   \
        }                                                                                                              \
        return result;                                                                                                 \
    }

#define VANISHES (result == 0 && x != 0)
#define STEP_UNDERFLOWS (!isnormal(result) && x != 0 && x != y)

#define UNARY(type, name) WRAPPER(type, name, (type x), (x), x, 0)
#define UNARY_UNDERFLOW(type, name) WRAPPER(type, name, (type x), (x), x, VANISHES)
#define BINARY(type, name) WRAPPER(type, name, (type x, type y), (x, y), y, 0)
#define BINARY_UNDERFLOW(type, name) WRAPPER(type, name, (type x, type y), (x, y), y, VANISHES)
#define WITH_EXPONENT(type, name) WRAPPER(type, name, (type x, int n), (x, n), x, VANISHES)
#define WITH_ORDER(type, name) WRAPPER(type, name, (int n, type x), (n, x), x, VANISHES)
#define WITH_SIGN(type, name) WRAPPER(type, name, (type x, int *sign), (x, sign), x, 0)
#define NEXT_AFTER(type, name) WRAPPER(type, name, (type x, type y), (x, y), isnan(y) ? y : x, STEP_UNDERFLOWS)
#define NEXT_TOWARD(type, name) WRAPPER(type, name, (type x, long double y), (x, y), isnan(y) ? y : x, STEP_UNDERFLOWS)

#define EXPONENT_OF(type, name)                                                                                        \
    int name(type x)                                                                                                   \
    {                                                                                                                  \
        if (UNLIKELY(x == 0 || !isfinite(x)))                                                                          \
            *__errno_location() = EDOM;                                                                                \
        return unchecked_##name(x);                                                                                    \
    }

#define SINE_AND_COSINE(type, name)                                                                                    \
    void name(type x, type *sine, type *cosine)                                                                        \
    {                                                                                                                  \
        if (UNLIKELY(isinf(x)))                                                                                        \
            *__errno_location() = EDOM;                                                                                \
        unchecked_##name(x, sine, cosine);                                                                             \
    }
