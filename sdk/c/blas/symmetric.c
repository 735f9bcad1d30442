// Products with a symmetric or Hermitian operand or result, of which only one triangle is stored. They halve that
// matrix recursively, and treat a copy of each small diagonal block as a general matrix.
#include "matrix.h"

enum { BASE_ORDER = 32 };

typedef struct {
    matrix elements;
    bool is_upper, is_hermitian;
} triangle;

static int split(int order) { return (order / 2 + BASE_ORDER - 1) / BASE_ORDER * BASE_ORDER; }
static matrix mirrored(triangle kind, matrix a) { return conjugated_if(kind.is_hermitian, transposed(a)); }

static triangle diagonal_block(triangle a, int first, int order)
{
    return (triangle){block(a.elements, first, first, order, order), a.is_upper, a.is_hermitian};
}

// This is not inlined, so that the recursion's frames stay small.
__attribute__((noinline)) static void multiply_small(scalar alpha, triangle a, matrix b, matrix c)
{
    scalar buffer[BASE_ORDER * BASE_ORDER];
    const matrix full = stored(buffer, b.rows, b.rows, b.rows), mirror = mirrored(a, a.elements);
    for (int j = 0; j < full.columns; j++) {
        for (int i = 0; i < full.rows; i++)
            *at(full, i, j) = (i < j) == a.is_upper ? get(a.elements, i, j) : get(mirror, i, j);
        if (a.is_hermitian)
            *at(full, j, j) = __real__ *at(full, j, j);
    }
    add_product(alpha, full, b, c);
}

// c += alpha * a * b
static void multiply(scalar alpha, triangle a, matrix b, matrix c)
{
    if (b.rows <= BASE_ORDER)
        return multiply_small(alpha, a, b, c);
    const int half = split(b.rows), rest = b.rows - half;
    const matrix corner = block(a.is_upper ? a.elements : mirrored(a, a.elements), 0, half, half, rest);
    multiply(alpha, diagonal_block(a, 0, half), row_range(b, 0, half), row_range(c, 0, half));
    add_product(alpha, corner, row_range(b, half, rest), row_range(c, 0, half));
    add_product(alpha, mirrored(a, corner), row_range(b, 0, half), row_range(c, half, rest));
    multiply(alpha, diagonal_block(a, half, rest), row_range(b, half, rest), row_range(c, half, rest));
}

__attribute__((noinline)) static void update_small(scalar alpha, matrix a, matrix b, scalar beta, triangle c)
{
    scalar buffer[BASE_ORDER * BASE_ORDER];
    const matrix full = stored(buffer, a.rows, a.rows, a.rows);
    scale(0, full);
    add_product(alpha, a, b, full);
    for (int j = 0; j < full.columns; j++) {
        for (int i = c.is_upper ? 0 : j; i < (c.is_upper ? j + 1 : full.rows); i++) {
            const bool is_real = c.is_hermitian && i == j;
            scalar *x = at(c.elements, i, j);
            const scalar sum = *at(full, i, j) + (beta == 0 ? 0 : scaled(beta, is_real ? __real__ *x : *x));
            *x = is_real ? __real__ sum : sum;
        }
    }
}

// c = alpha * a * b + beta * c
static void update(scalar alpha, matrix a, matrix b, scalar beta, triangle c)
{
    if (a.rows <= BASE_ORDER)
        return update_small(alpha, a, b, beta, c);
    const int half = split(a.rows), rest = a.rows - half;
    const matrix left[] = {row_range(a, 0, half), row_range(a, half, rest)};
    const matrix right[] = {column_range(b, 0, half), column_range(b, half, rest)};
    const matrix corner = c.is_upper ? block(c.elements, 0, half, half, rest) : block(c.elements, half, 0, rest, half);
    update(alpha, left[0], right[0], beta, diagonal_block(c, 0, half));
    scale(beta, corner);
    add_product(alpha, left[!c.is_upper], right[c.is_upper], corner);
    update(alpha, left[1], right[1], beta, diagonal_block(c, half, rest));
}

#define ROUTINES(kind, is_hermitian, factor) \
    void KERNEL(kind##mm)(char *side, char *uplo, int *m, int *n, scalar *alpha, scalar *a, int *lda, scalar *b, \
                          int *ldb, scalar *beta, scalar *c, int *ldc) \
    { \
        const matrix other = stored(b, *m, *n, *ldb), result = stored(c, *m, *n, *ldc); \
        scale(*beta, result); \
        if (is_option(side, 'L')) \
            multiply(*alpha, (triangle){stored(a, *m, *m, *lda), is_option(uplo, 'U'), is_hermitian}, other, result); \
        else \
            multiply(*alpha, (triangle){transposed(stored(a, *n, *n, *lda)), is_option(uplo, 'L'), is_hermitian}, \
                     transposed(other), transposed(result)); \
    } \
    void KERNEL(kind##rk)(char *uplo, char *trans, int *n, int *k, factor *alpha, scalar *a, int *lda, factor *beta, \
                          scalar *c, int *ldc) \
    { \
        const triangle result = {stored(c, *n, *n, *ldc), is_option(uplo, 'U'), is_hermitian}; \
        const matrix left = operand(trans, a, *n, *k, *lda); \
        update(*alpha, left, mirrored(result, left), *beta, result); \
    } \
    void KERNEL(kind##r2k)(char *uplo, char *trans, int *n, int *k, scalar *alpha, scalar *a, int *lda, scalar *b, \
                           int *ldb, factor *beta, scalar *c, int *ldc) \
    { \
        const triangle result = {stored(c, *n, *n, *ldc), is_option(uplo, 'U'), is_hermitian}; \
        const matrix left = operand(trans, a, *n, *k, *lda), right = operand(trans, b, *n, *k, *ldb); \
        update(*alpha, left, mirrored(result, right), *beta, result); \
        update(conjugate_if(is_hermitian, *alpha), right, mirrored(result, left), 1, result); \
    }

ROUTINES(sy, false, scalar)
#if IS_COMPLEX
ROUTINES(he, true, real)
#endif
