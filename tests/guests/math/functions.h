// Every function of math.h and complex.h behind one signature, and the accuracy that is required of it.
#include <complex.h>
#include <math.h>

#ifdef __wasm__
typedef long double Quad;
#define QUAD(name) name##l
#else
typedef _Float128 Quad;
#define QUAD(name) name##f128
// glibc has these under other names only.
#define pow10f exp10f
#define pow10 exp10
#define pow10f128 exp10f128
#define nexttowardf128 nextafterf128
#endif

enum Precision { FLOAT, DOUBLE, LONG_DOUBLE, PRECISIONS };

enum Kind {
    REAL,
    // The last argument is an integer.
    REAL_AND_INTEGER,
    BESSEL,
    // errno is not compared from here on, because glibc omits errors that the C standard permits.
    FUSED,
    COMPLEX,
    COMPLEX_POWER,
    COMPLEX_QUOTIENT,
};

typedef struct {
    const char *names[PRECISIONS];
    void (*call[PRECISIONS])(const Quad *arguments, Quad *results);
    enum Kind kind;
    int arity, max_ulps;
} Function;

// How each signature is called, with the arguments x, y, u and v of type T, an integer n, and the results r.
#define Z __builtin_complex(x, y)
#define W __builtin_complex(u, v)
#define PARTS(value) __auto_type z = value; r[0] = __real__ z, r[1] = __imag__ z
#define UNARY(f) r[0] = f(x)
#define BINARY(f) r[0] = f(x, y)
#define TERNARY(f) r[0] = f(x, y, u)
// The order of +0 and -0 is unspecified.
#define EXTREMUM(f) r[0] = f(x, y) + (T)0
#define PREDICATE(f) r[0] = f(x) != 0
#define TO_LONG(f) r[0] = x > -2.147e9 && x < 2.147e9 ? f(x) : 0
#define TO_LONG_LONG(f) r[0] = x > -9.2e18 && x < 9.2e18 ? f(x) : 0
#define WITH_EXPONENT(f) r[0] = f(x, (int)y)
#define WITH_ORDER(f) r[0] = f((int)y, x)
#define FREXP(f) r[0] = f(x, &n), r[1] = isfinite(x) ? n : 0
#define MODF(f) r[0] = f(x, &y), r[1] = y
#define REMQUO(f) r[0] = f(x, y, &n), r[1] = isnan(r[0]) ? 0 : n % 8
#define SINCOS(f) f(x, &u, &v), r[0] = u, r[1] = v
#define LGAMMA(f) r[0] = f(x), r[1] = isfinite(r[0]) ? signgam : 0
#define LGAMMA_R(f) r[0] = f(x, &n), r[1] = isfinite(r[0]) ? n : 0
#define OF_STRING(f) r[0] = f("")
#define OF_COMPLEX(f) PARTS((f)(Z))
#define OF_TWO_COMPLEX(f) PARTS(f(Z, W))
#define PRODUCT(f) PARTS(Z * W)
#define QUOTIENT(f) PARTS(Z / W)

// ALL has three precisions, and TWO lacks long double. The columns are the name, signature, kind, arity and ulps.
#define FUNCTIONS(ALL, TWO) \
    ALL(ceil, UNARY, REAL, 1, 0) \
    ALL(fabs, UNARY, REAL, 1, 0) \
    ALL(floor, UNARY, REAL, 1, 0) \
    ALL(ilogb, UNARY, REAL, 1, 0) \
    ALL(logb, UNARY, REAL, 1, 0) \
    ALL(nearbyint, UNARY, REAL, 1, 0) \
    ALL(rint, UNARY, REAL, 1, 0) \
    ALL(round, UNARY, REAL, 1, 0) \
    ALL(sqrt, UNARY, REAL, 1, 0) \
    ALL(trunc, UNARY, REAL, 1, 0) \
    ALL(acos, UNARY, REAL, 1, 2) \
    ALL(acosh, UNARY, REAL, 1, 4) \
    ALL(asin, UNARY, REAL, 1, 2) \
    ALL(asinh, UNARY, REAL, 1, 4) \
    ALL(atan, UNARY, REAL, 1, 2) \
    ALL(atanh, UNARY, REAL, 1, 4) \
    ALL(cbrt, UNARY, REAL, 1, 2) \
    ALL(cos, UNARY, REAL, 1, 2) \
    ALL(cosh, UNARY, REAL, 1, 4) \
    ALL(erf, UNARY, REAL, 1, 2) \
    ALL(exp, UNARY, REAL, 1, 2) \
    ALL(exp10, UNARY, REAL, 1, 5) \
    ALL(exp2, UNARY, REAL, 1, 2) \
    ALL(expm1, UNARY, REAL, 1, 2) \
    ALL(log, UNARY, REAL, 1, 2) \
    ALL(log10, UNARY, REAL, 1, 2) \
    ALL(log1p, UNARY, REAL, 1, 2) \
    ALL(log2, UNARY, REAL, 1, 2) \
    ALL(pow10, UNARY, REAL, 1, 5) \
    ALL(sin, UNARY, REAL, 1, 2) \
    ALL(sinh, UNARY, REAL, 1, 4) \
    ALL(tan, UNARY, REAL, 1, 2) \
    ALL(tanh, UNARY, REAL, 1, 4) \
    ALL(erfc, UNARY, REAL, 1, 5) \
    ALL(tgamma, UNARY, REAL, 1, 7) \
    ALL(lgamma, LGAMMA, REAL, 1, 5) \
    ALL(lgamma_r, LGAMMA_R, REAL, 1, 5) \
    ALL(sincos, SINCOS, REAL, 1, 2) \
    ALL(copysign, BINARY, REAL, 2, 0) \
    ALL(fdim, BINARY, REAL, 2, 0) \
    ALL(fmod, BINARY, REAL, 2, 0) \
    ALL(nextafter, BINARY, REAL, 2, 0) \
    ALL(nexttoward, BINARY, REAL, 2, 0) \
    ALL(remainder, BINARY, REAL, 2, 0) \
    ALL(atan2, BINARY, REAL, 2, 2) \
    ALL(hypot, BINARY, REAL, 2, 2) \
    ALL(pow, BINARY, REAL, 2, 2) \
    ALL(fmax, EXTREMUM, REAL, 2, 0) \
    ALL(fmin, EXTREMUM, REAL, 2, 0) \
    ALL(fma, TERNARY, FUSED, 3, 0) \
    ALL(lrint, TO_LONG, REAL, 1, 0) \
    ALL(lround, TO_LONG, REAL, 1, 0) \
    ALL(llrint, TO_LONG_LONG, REAL, 1, 0) \
    ALL(llround, TO_LONG_LONG, REAL, 1, 0) \
    ALL(ldexp, WITH_EXPONENT, REAL_AND_INTEGER, 2, 0) \
    ALL(scalbln, WITH_EXPONENT, REAL_AND_INTEGER, 2, 0) \
    ALL(scalbn, WITH_EXPONENT, REAL_AND_INTEGER, 2, 0) \
    ALL(frexp, FREXP, REAL, 1, 0) \
    ALL(modf, MODF, REAL, 1, 0) \
    ALL(remquo, REMQUO, REAL, 2, 0) \
    ALL(nan, OF_STRING, REAL, 1, 0) \
    TWO(drem, BINARY, REAL, 2, 0) \
    TWO(scalb, BINARY, REAL, 2, 0) \
    TWO(finite, PREDICATE, REAL, 1, 0) \
    TWO(significand, UNARY, REAL, 1, 0) \
    TWO(j0, UNARY, BESSEL, 1, 5) \
    TWO(j1, UNARY, BESSEL, 1, 5) \
    TWO(y0, UNARY, BESSEL, 1, 5) \
    TWO(y1, UNARY, BESSEL, 1, 5) \
    TWO(jn, WITH_ORDER, BESSEL, 2, 12) \
    TWO(yn, WITH_ORDER, BESSEL, 2, 8) \
    ALL(cimag, OF_COMPLEX, COMPLEX, 2, 0) \
    ALL(conj, OF_COMPLEX, COMPLEX, 2, 0) \
    ALL(cproj, OF_COMPLEX, COMPLEX, 2, 0) \
    ALL(creal, OF_COMPLEX, COMPLEX, 2, 0) \
    ALL(cabs, OF_COMPLEX, COMPLEX, 2, 2) \
    ALL(carg, OF_COMPLEX, COMPLEX, 2, 2) \
    ALL(csqrt, OF_COMPLEX, COMPLEX, 2, 2) \
    ALL(cacos, OF_COMPLEX, COMPLEX, 2, 6) \
    ALL(cacosh, OF_COMPLEX, COMPLEX, 2, 6) \
    ALL(casin, OF_COMPLEX, COMPLEX, 2, 6) \
    ALL(casinh, OF_COMPLEX, COMPLEX, 2, 6) \
    ALL(catan, OF_COMPLEX, COMPLEX, 2, 6) \
    ALL(catanh, OF_COMPLEX, COMPLEX, 2, 6) \
    ALL(ccos, OF_COMPLEX, COMPLEX, 2, 6) \
    ALL(ccosh, OF_COMPLEX, COMPLEX, 2, 6) \
    ALL(cexp, OF_COMPLEX, COMPLEX, 2, 6) \
    ALL(clog, OF_COMPLEX, COMPLEX, 2, 6) \
    ALL(csin, OF_COMPLEX, COMPLEX, 2, 6) \
    ALL(csinh, OF_COMPLEX, COMPLEX, 2, 6) \
    ALL(ctan, OF_COMPLEX, COMPLEX, 2, 6) \
    ALL(ctanh, OF_COMPLEX, COMPLEX, 2, 6) \
    ALL(cpow, OF_TWO_COMPLEX, COMPLEX_POWER, 4, 6) \
    ALL(product, PRODUCT, COMPLEX, 4, 0) \
    ALL(quotient, QUOTIENT, COMPLEX_QUOTIENT, 4, 4)

// The suffix of this function is not at the end of its name.
#define lgamma_rf lgammaf_r
#define lgamma_rl lgammal_r
#define lgamma_rf128 lgammaf128_r

#define DEFINE(adapter, type, call) \
    static void adapter(const Quad *arguments, Quad *r) \
    { \
        typedef type T; \
        T x = arguments[0], y = arguments[1], u = arguments[2], v = arguments[3]; \
        int n = 0; \
        call; \
    }
#define DEFINE_TWO(name, signature, ...) \
    DEFINE(float_##name, float, signature(name##f)) \
    DEFINE(double_##name, double, signature(name))
#define DEFINE_ALL(name, signature, ...) \
    DEFINE(float_##name, float, signature(name##f)) \
    DEFINE(double_##name, double, signature(name)) \
    DEFINE(quad_##name, Quad, signature(QUAD(name)))
FUNCTIONS(DEFINE_ALL, DEFINE_TWO)

#define QUOTED(name) #name
#define TEXT(name) QUOTED(name)
#define LIST_TWO(name, signature, ...) {{#name "f", #name}, {float_##name, double_##name}, __VA_ARGS__},
#define LIST_ALL(name, signature, ...) \
    {{TEXT(name##f), #name, TEXT(name##l)}, {float_##name, double_##name, quad_##name}, __VA_ARGS__},
static const Function functions[] = {FUNCTIONS(LIST_ALL, LIST_TWO)};

// One call, as reference.c writes it and check.c reads it.
typedef struct {
    Quad arguments[4];
    // glibc's results in the same precision, and those in the highest precision after rounding. Either is accepted.
    Quad native[2], precise[2];
    // The size of an ulp for each result.
    Quad ulp[2];
    int function, precision, error;
} Sample;

// Error numbers differ between Linux and WASI.
#define PORTABLE_ERRNO (errno == EDOM ? 'D' : errno == ERANGE ? 'R' : errno == 0 ? '0' : '?')
