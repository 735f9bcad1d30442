// Products and solutions with a triangular matrix. Halving the matrix recursively leaves nearly all the work to the
// general product.
#include "matrix.h"

enum { BASE_ORDER = 8 };

typedef struct {
    bool solves, is_upper, has_unit_diagonal;
} operation;

static void apply_small(operation op, matrix a, matrix b)
{
    // A solution needs the rows that it has finished, and a product those that it has not overwritten.
    const bool ascends = op.solves != op.is_upper;
    for (int j = 0; j < b.columns; j++) {
        for (int step = 0; step < a.rows; step++) {
            const int i = ascends ? step : a.rows - 1 - step, end = op.is_upper ? a.rows : i;
            scalar sum = 0, *x = at(b, i, j);
#pragma clang loop vectorize(disable) unroll(disable)
            for (int k = op.is_upper ? i + 1 : 0; k < end; k++)
                sum += times(get(a, i, k), *at(b, k, j));
            if (op.solves)
                *x = op.has_unit_diagonal ? *x - sum : (*x - sum) / get(a, i, i);
            else
                *x = sum + (op.has_unit_diagonal ? *x : times(get(a, i, i), *x));
        }
    }
}

// b = a * b, or b = inverse(a) * b
static void apply(operation op, matrix a, matrix b)
{
    if (a.rows <= BASE_ORDER)
        return apply_small(op, a, b);
    const int half = (a.rows / 2 + BASE_ORDER - 1) / BASE_ORDER * BASE_ORDER, rest = a.rows - half;
    const matrix diagonal[] = {block(a, 0, 0, half, half), block(a, half, half, rest, rest)};
    const matrix parts[] = {row_range(b, 0, half), row_range(b, half, rest)};
    const matrix corner = op.is_upper ? block(a, 0, half, half, rest) : block(a, half, 0, rest, half);
    const int source = op.is_upper, first = op.solves ? source : !source;
    apply(op, diagonal[first], parts[first]);
    add_product(op.solves ? -1 : 1, corner, parts[source], parts[!source]);
    apply(op, diagonal[!first], parts[!first]);
}

static void apply_on_side(operation op, bool is_left, scalar alpha, matrix a, matrix b)
{
    scale(alpha, b);
    op.is_upper ^= !is_left;
    if (alpha != 0)
        apply(op, is_left ? a : transposed(a), is_left ? b : transposed(b));
}

#define ROUTINE(name, solves) \
    void KERNEL(name)(char *side, char *uplo, char *trans, char *diag, int *m, int *n, scalar *alpha, scalar *a, \
                      int *lda, scalar *b, int *ldb) \
    { \
        const operation op = {solves, is_option(uplo, 'U') == is_option(trans, 'N'), is_option(diag, 'U')}; \
        const bool is_left = is_option(side, 'L'); \
        const int order = is_left ? *m : *n; \
        apply_on_side(op, is_left, *alpha, operand(trans, a, order, order, *lda), stored(b, *m, *n, *ldb)); \
    }

ROUTINE(trmm, false)
ROUTINE(trsm, true)
