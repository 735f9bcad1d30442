// Prints checksums of the routines in sdk/c/blas, for every combination of their options. The elements are small
// integers, so all implementations compute exactly the same results. The routines are declared as in old C programs.
#ifndef T
#include <complex.h>
#include <math.h>
#include <stdio.h>

enum { LD = 263, SIZE = LD * LD };
// One shape stays in the guest, and the others cross the recursions' base cases and the host's tiles.
static int shapes[][3] = {{3, 5, 2}, {70, 41, 261}, {259, 9, 1}, {2, 258, 33}};
static int ld = LD;
static unsigned seed;

static int draw(void) { return (int)((seed = seed * 1664525 + 1013904223) >> 16) % 5 - 2; }

#define EACH(name, letters) for (char *name = letters; *name; name++)
#define RUN(name, ...) \
    do { \
        int P(name##_)(); \
        __builtin_memcpy(c, initial, sizeof c); \
        P(name##_)(__VA_ARGS__); \
        P(print)(#name, c); \
    } while (0)

#define T float
#define P(name) s##name
#include "blas.c"
#define T double
#define P(name) d##name
#include "blas.c"
#define COMPLEX
#define T float complex
#define P(name) c##name
#include "blas.c"
#define T double complex
#define P(name) z##name
#include "blas.c"

int main(void)
{
    for (int i = 0; i < 4; i++) {
        int *shape = shapes[i];
        scheck(shape, shape + 1, shape + 2), dcheck(shape, shape + 1, shape + 2);
        ccheck(shape, shape + 1, shape + 2), zcheck(shape, shape + 1, shape + 2);
    }
    srotate(), drotate(), crotate(), zrotate();
}
#else
static void P(print)(const char *name, T *c)
{
    double sum = 0;
    for (int i = 0; i < SIZE; i++)
        sum += (creal(c[i]) + 3 * cimag(c[i])) * (i + 1);
    printf("%c%s %.1f\n", __func__[0], name, sum);
}

// These routines are translated from Fortran 90, and take their constants from a module.
static void P(rotate)(void)
{
    int P(lartg_)();
    for (int i = 1; i < 4; i++) {
        T f = (i & 1) * 3, g = (i & 2) * (2 + I), sine, r;
        __typeof__(__real__ f) cosine;
        P(lartg_)(&f, &g, &cosine, &sine, &r);
        printf("%clartg %.3f %.3f %.3f\n", __func__[0], cosine, cabs(sine - 1 - I), cabs(r - 1 - I));
    }
}

static void P(check)(int *m, int *n, int *k)
{
    static T a[SIZE], b[SIZE], c[SIZE], initial[SIZE];
    T alpha = 2 - I, beta = -1 + 2 * I, zero = 0;
    for (int i = 0; i < SIZE; i++) {
        a[i] = draw(), b[i] = draw(), initial[i] = draw();
        a[i] += draw() * I, b[i] += draw() * I, initial[i] += draw() * I;
    }
    for (int i = 0; i < LD; i++)
        a[i * LD + i] = 1 + I + i % 2 * (1 + I);
    EACH(left, "NtC") EACH(right, "nTC") RUN(gemm, left, right, m, n, k, &alpha, a, &ld, b, &ld, &beta, c, &ld);
    RUN(gemm, "N", "N", m, n, k, &alpha, a, &ld, b, &ld, &zero, (c[0] = NAN, c), &ld);
    EACH(uplo, "UL") {
        EACH(side, "LR") RUN(symm, side, uplo, m, n, &alpha, a, &ld, b, &ld, &beta, c, &ld);
        EACH(trans, "NT") RUN(syrk, uplo, trans, m, k, &alpha, a, &ld, &beta, c, &ld);
        EACH(trans, "NT") RUN(syr2k, uplo, trans, m, k, &alpha, a, &ld, b, &ld, &beta, c, &ld);
#ifdef COMPLEX
        EACH(side, "LR") RUN(hemm, side, uplo, m, n, &alpha, a, &ld, b, &ld, &beta, c, &ld);
        EACH(trans, "NC") RUN(herk, uplo, trans, m, k, &alpha, a, &ld, &beta, c, &ld);
        EACH(trans, "NC") RUN(her2k, uplo, trans, m, k, &alpha, a, &ld, b, &ld, &beta, c, &ld);
#endif
        EACH(side, "LR") EACH(trans, "NTC") EACH(diag, "NU") {
            void P(trsm_)();
            RUN(trmm, side, uplo, trans, diag, m, n, &alpha, a, &ld, c, &ld);
            P(trsm_)(side, uplo, trans, diag, m, n, &beta, a, &ld, c, &ld, 1, 1, 1, 1);
            P(print)("trsm", c);
        }
    }
    for (int step = -2; step <= 1; step += 3) {
        EACH(trans, "NTC") RUN(gemv, trans, m, n, &alpha, a, &ld, b, &step, &beta, c, &step);
        RUN(axpy, m, &alpha, a, &step, c, &step);
#ifndef COMPLEX
        T P(dot_)();
        printf("dot %.1f\n", P(dot_)(m, a, &step, b, &step) + 0.5);
        RUN(ger, m, n, &alpha, a, &step, b, &step, c, &ld);
        EACH(uplo, "UL") RUN(symv, uplo, m, &alpha, a, &ld, b, &step, &beta, c, &step);
#endif
    }
}
#undef T
#undef P
#endif
