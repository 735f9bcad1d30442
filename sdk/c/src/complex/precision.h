// The names with which elementary.h and division.h are written once for `double` and, if LONG_DOUBLE is defined,
// for `long double`.
#ifndef FAASM_SRC_COMPLEX_PRECISION_H
#define FAASM_SRC_COMPLEX_PRECISION_H

#define _GNU_SOURCE
#include <float.h>
#include <tgmath.h>

#include "../libc/replace.h"

#ifdef LONG_DOUBLE
typedef long double Real;
typedef long double complex Complex;
#define NAME(name) (name##l)
#define LIMIT(name) LDBL_##name
#else
typedef double Real;
typedef double complex Complex;
#define NAME(name) (name)
#define LIMIT(name) DBL_##name
#endif

#define RE(z) (__real__(z))
#define IM(z) (__imag__(z))

INLINE Complex from_parts(Real x, Real y) { return __builtin_complex(x, y); }

#endif
