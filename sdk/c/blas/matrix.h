// Matrices and vectors with strides. The files in this directory are compiled once for each of the four types of BLAS,
// which one of the macros BLAS_s, BLAS_d, BLAS_c and BLAS_z selects. docs/internals/blas.md describes the library.
#ifndef FAASM_BLAS_MATRIX_H
#define FAASM_BLAS_MATRIX_H

#include <stdbool.h>

#if defined BLAS_s
#define TYPED(before, after) before##s##after
#elif defined BLAS_d
#define TYPED(before, after) before##d##after
#elif defined BLAS_c
#define TYPED(before, after) before##c##after
#else
#define TYPED(before, after) before##z##after
#endif

#if defined BLAS_s || defined BLAS_c
typedef float real;
typedef float _Complex complex_number;
#else
typedef double real;
typedef double _Complex complex_number;
#endif

// The routine that the reference routine of this name calls after it has checked its arguments.
#define KERNEL(name) TYPED(faasm_, name##_)

#if defined BLAS_c || defined BLAS_z
#define IS_COMPLEX 1
typedef complex_number scalar;

static inline scalar conjugate_if(bool condition, scalar x) { return condition ? ~x : x; }

// Unlike C's operator, this does not try to recover infinities, and neither does Fortran.
static inline scalar times(scalar x, scalar y)
{
    return (scalar){__real__ x * __real__ y - __imag__ x * __imag__ y, __real__ x * __imag__ y + __imag__ x * __real__ y};
}
#else
#define IS_COMPLEX 0
typedef real scalar;

static inline scalar conjugate_if(bool condition __attribute__((unused)), scalar x) { return x; }
static inline scalar times(scalar x, scalar y) { return x * y; }
#endif

// A complex factor of 1 must not turn an infinity into a NaN.
static inline scalar scaled(scalar factor, scalar x) { return IS_COMPLEX && factor == 1 ? x : times(factor, x); }

static inline int min(int a, int b) { return a < b ? a : b; }
static inline bool is_option(const char *option, char letter) { return (*option & ~0x20) == letter; }

// A view of elements. A vector is a matrix with one column.
typedef struct {
    scalar *data;
    int rows, columns;
    int row_stride, column_stride;
    bool is_conjugated;
} matrix;

static inline scalar *at(matrix a, int i, int j) { return a.data + (i * a.row_stride + j * a.column_stride); }
static inline scalar get(matrix a, int i, int j) { return conjugate_if(a.is_conjugated, *at(a, i, j)); }

static inline matrix block(matrix a, int i, int j, int rows, int columns)
{
    return (matrix){at(a, i, j), rows, columns, a.row_stride, a.column_stride, a.is_conjugated};
}

static inline matrix row_range(matrix a, int first, int count) { return block(a, first, 0, count, a.columns); }
static inline matrix column_range(matrix a, int first, int count) { return block(a, 0, first, a.rows, count); }
static inline matrix column(matrix a, int j) { return column_range(a, j, 1); }

static inline matrix transposed(matrix a)
{
    return (matrix){a.data, a.columns, a.rows, a.column_stride, a.row_stride, a.is_conjugated};
}

static inline matrix conjugated_if(bool condition, matrix a)
{
    a.is_conjugated ^= condition;
    return a;
}

static inline matrix stored(scalar *data, int rows, int columns, int leading_dimension)
{
    return (matrix){data, rows, columns, 1, leading_dimension, false};
}

// The matrix that BLAS calls op(A), which has these extents.
static inline matrix operand(const char *transpose, scalar *data, int rows, int columns, int leading_dimension)
{
    if (is_option(transpose, 'N'))
        return stored(data, rows, columns, leading_dimension);
    return (matrix){data, rows, columns, leading_dimension, 1, is_option(transpose, 'C')};
}

// With a negative increment, BLAS passes the address of the last element.
static inline matrix vector(scalar *data, int count, int increment)
{
    return (matrix){increment < 0 ? data - (count - 1) * increment : data, count, 1, increment, 0, false};
}

// a *= factor. If the factor is zero, the matrix need not be initialized.
static inline void scale(scalar factor, matrix a)
{
    for (int j = 0; j < a.columns && factor != 1; j++) {
        for (int i = 0; i < a.rows; i++)
            *at(a, i, j) = factor == 0 ? 0 : times(factor, *at(a, i, j));
    }
}

// y += factor * x
static inline void axpy(scalar factor, matrix x, matrix y)
{
    if (!IS_COMPLEX && x.row_stride == 1 && y.row_stride == 1) {
#pragma clang loop interleave_count(4)
        for (int i = 0; i < x.rows; i++)
            y.data[i] += factor * x.data[i];
    } else {
        for (int i = 0; i < x.rows; i++)
            *at(y, i, 0) += times(factor, get(x, i, 0));
    }
}

static inline scalar dot(matrix x, matrix y)
{
    scalar sum = 0;
    if (!IS_COMPLEX && x.row_stride == 1 && y.row_stride == 1) {
#pragma clang fp reassociate(on)
#pragma clang loop interleave_count(4)
        for (int i = 0; i < x.rows; i++)
            sum += x.data[i] * y.data[i];
    } else {
        for (int i = 0; i < x.rows; i++)
            sum += times(get(x, i, 0), get(y, i, 0));
    }
    return sum;
}

// y += alpha * a * x, reading the matrix in the order in which it is stored.
static inline void add_vector_product(scalar alpha, matrix a, matrix x, matrix y)
{
    if (a.column_stride < a.row_stride || a.rows <= 4) {
        for (int i = 0; i < a.rows; i++)
            *at(y, i, 0) += scaled(alpha, dot(column(transposed(a), i), x));
    } else {
        for (int j = 0; j < a.columns; j++)
            axpy(scaled(alpha, get(x, j, 0)), column(a, j), y);
    }
}

// c += alpha * a * b; see product.h.
#define add_product TYPED(faasm_, add_product)
void add_product(scalar alpha, matrix a, matrix b, matrix c);

#endif
