// The routines of levels 1 and 2 whose reference code the compiler does not vectorize well.
#include "matrix.h"

void KERNEL(gemv)(char *trans, int *m, int *n, scalar *alpha, scalar *a, int *lda, scalar *x, int *incx, scalar *beta,
                  scalar *y, int *incy)
{
    const matrix left = is_option(trans, 'N') ? stored(a, *m, *n, *lda) : operand(trans, a, *n, *m, *lda);
    const matrix result = vector(y, left.rows, *incy);
    scale(*beta, result);
    if (*alpha != 0)
        add_vector_product(*alpha, left, vector(x, left.columns, *incx), result);
}

#if !IS_COMPLEX
real KERNEL(dot)(int *n, real *x, int *incx, real *y, int *incy)
{
    return dot(vector(x, *n, *incx), vector(y, *n, *incy));
}

void KERNEL(axpy)(int *n, real *alpha, real *x, int *incx, real *y, int *incy)
{
    if (*alpha != 0)
        axpy(*alpha, vector(x, *n, *incx), vector(y, *n, *incy));
}

void KERNEL(ger)(int *m, int *n, real *alpha, real *x, int *incx, real *y, int *incy, real *a, int *lda)
{
    const matrix left = vector(x, *m, *incx), right = vector(y, *n, *incy), result = stored(a, *m, *n, *lda);
    for (int j = 0; j < result.columns; j++) {
        if (get(right, j, 0) != 0)
            axpy(*alpha * get(right, j, 0), left, column(result, j));
    }
}

void KERNEL(symv)(char *uplo, int *n, real *alpha, real *a, int *lda, real *x, int *incx, real *beta, real *y, int *incy)
{
    const matrix left = stored(a, *n, *n, *lda), right = vector(x, *n, *incx), result = vector(y, *n, *incy);
    const bool is_upper = is_option(uplo, 'U');
    scale(*beta, result);
    for (int j = 0; j < left.columns && *alpha != 0; j++) {
        const int first = is_upper ? 0 : j + 1, count = is_upper ? j : left.rows - first;
        const matrix off_diagonal = block(left, first, j, count, 1);
        const real factor = *alpha * get(right, j, 0);
        axpy(factor, off_diagonal, row_range(result, first, count));
        *at(result, j, 0) += factor * get(left, j, j) + *alpha * dot(off_diagonal, row_range(right, first, count));
    }
}
#endif
