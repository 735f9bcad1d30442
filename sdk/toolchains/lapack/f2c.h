// The types and intrinsic functions that the translated routines use, in place of f2c's header and library.
typedef int integer, logical, ftnlen;
typedef float real;
typedef double doublereal;
typedef char *address;
typedef struct {
    real r, i;
} complex;
typedef struct {
    doublereal r, i;
} doublecomplex;
typedef logical (*L_fp)();

#define TRUE_ 1
#define FALSE_ 0
#define VOID void

#define abs(x) _Generic((x), int: __builtin_abs(x), float: __builtin_fabsf(x), double: __builtin_fabs(x))
#define min(a, b) ((a) <= (b) ? (a) : (b))
#define max(a, b) ((a) >= (b) ? (a) : (b))

// Exponentiation by squaring.
#define POWER(name, result, type) \
    static inline result name(type *base, integer *exponent) \
    { \
        result power = 1, factor = *exponent < 0 ? (result)1 / *base : *base; \
        for (integer n = *exponent; n != 0; n /= 2, factor *= factor) \
            power *= n % 2 ? factor : 1; \
        return power; \
    }

POWER(pow_ii, integer, integer)
POWER(pow_ri, double, real)
POWER(pow_di, double, doublereal)
POWER(complex_power, double _Complex, double _Complex)

#define LOAD(z) __builtin_complex((double)(z)->r, (double)(z)->i)

// R and C are f2c's prefixes for a real type and its complex type.
#define INTRINSICS(R, real, C, complex) \
    static inline void C##_store(complex *to, double _Complex z) { *to = (complex){__real__ z, __imag__ z}; } \
    static inline real R##_sign(real *x, real *sign) { return __builtin_copysign(*x, *sign); } \
    static inline real R##_lg10(real *x) { return __builtin_log10(*x); } \
    static inline real R##_imag(complex *z) { return z->i; } \
    static inline void R##_cnjg(complex *to, complex *z) { *to = (complex){z->r, -z->i}; } \
    static inline real C##_abs(complex *z) { return __builtin_hypot(z->r, z->i); } \
    static inline void C##_div(complex *to, complex *x, complex *y) { C##_store(to, LOAD(x) / LOAD(y)); } \
    static inline void C##_exp(complex *to, complex *z) { C##_store(to, __builtin_cexp(LOAD(z))); } \
    static inline void C##_sqrt(complex *to, complex *z) { C##_store(to, __builtin_csqrt(LOAD(z))); } \
    static inline void pow_##C##i(complex *to, complex *z, integer *n) \
    { \
        double _Complex base = LOAD(z); \
        C##_store(to, complex_power(&base, n)); \
    } \
    static inline integer maxloc##R##_(real *x, integer *count) \
    { \
        integer best = 0; \
        for (integer i = 1; i < *count; i++) \
            best = x[i] > x[best] || (x[best] != x[best] && x[i] == x[i]) ? i : best; \
        return best + 1; \
    }

INTRINSICS(r, real, c, complex)
INTRINSICS(d, doublereal, z, doublecomplex)

#define atan2 __builtin_atan2
#define cos __builtin_cos
#define exp __builtin_exp
#define log __builtin_log
#define sin __builtin_sin
#define sqrt(x) _Generic((x), float: __builtin_sqrtf(x), default: __builtin_sqrt(x))
#define pow_dd(x, y) __builtin_pow(*(x), *(y))
#define i_nint(x) ((integer)__builtin_round(*(x)))
#define i_dnnt i_nint
#define i_len(text, length) (length)

static inline integer iceiling_(doublereal *x) { return __builtin_ceil(*x); }
static inline integer iexponent_(doublereal *x) { return *x == 0 ? 0 : __builtin_ilogb(*x) + 1; }

// Fortran pads strings with blanks.
static inline char padded(const char *text, ftnlen length, ftnlen i) { return i < length ? text[i] : ' '; }

static inline void s_copy(char *to, const char *from, ftnlen to_length, ftnlen from_length)
{
    for (ftnlen i = 0; i < to_length; i++)
        to[i] = padded(from, from_length, i);
}

static inline integer s_cmp(const char *a, const char *b, ftnlen a_length, ftnlen b_length)
{
    integer difference = 0;
    for (ftnlen i = 0; i < max(a_length, b_length) && difference == 0; i++)
        difference = padded(a, a_length, i) - padded(b, b_length, i);
    return difference;
}

static inline void s_cat(char *to, char **parts, integer *lengths, integer *count, ftnlen length)
{
    for (integer i = 0, done = 0; i < *count && done < length; done += lengths[i++])
        s_copy(to + done, parts[i], length - done, lengths[i]);
}

// Every routine calls LSAME several times, so translate.py has them call this instead.
static inline logical same_letter(char *a, char *b) { return (*a | 0x20) == (*b | 0x20); }
