// The BLAS routines that numpy calls for matrix products, and the matrix product of its LAPACK.
//
// Without them numpy uses a triple loop. The matrix product follows Goto and van de Geijn: blocks of the operands are
// packed so that they stay in the caches, and a small tile of the result is accumulated in vector registers.
// numpy validates all arguments, and never passes a negative increment.
#include <algorithm>
#include <complex>
#include <type_traits>

namespace {

enum { ROW_MAJOR = 101, NO_TRANSPOSE = 111, CONJUGATE_TRANSPOSE = 113 };

template <class T> using Vector __attribute__((vector_size(16), aligned(sizeof(T)), may_alias)) = T;
template <class T> using Complex = std::complex<T>;
template <class T> constexpr int LANES = 16 / sizeof(T);
template <class T> constexpr bool IS_REAL = std::is_floating_point_v<T>;

// A tile and its operands take 13 of x86-64's 16 vector registers.
template <class T> constexpr int TILE_ROWS = 2 * LANES<T>;
constexpr int TILE_COLUMNS = 5;
// A packed block takes 144 KiB of the stack, and fits in the second-level cache.
template <class T> constexpr int BLOCK_ROWS = 24 * TILE_ROWS<T>;
constexpr int BLOCK_DEPTH = 192;
// Packing does not pay for products of at most this many multiplications.
constexpr int SMALL_PRODUCT = 256;

struct Shape {
    int rows, columns, depth;
};

template <class T> struct Matrix {
    T *data;
    int row_stride, column_stride;
    bool conjugated = false;

    T &at(int row, int column) const { return data[row * row_stride + column * column_stride]; }
    Matrix from(int row, int column) const { return {&at(row, column), row_stride, column_stride, conjugated}; }
    Matrix transposed() const { return {data, column_stride, row_stride, conjugated}; }
};

// Returns the real (0) or imaginary (1) parts of a complex matrix.
template <class T> Matrix<T> part(Matrix<Complex<T>> matrix, int index)
{
    return {reinterpret_cast<T *>(matrix.data) + index, 2 * matrix.row_stride, 2 * matrix.column_stride};
}

// Interprets the arguments with which BLAS describes a matrix.
template <class T> Matrix<T> operand(void *data, int stride, int order, int transpose = NO_TRANSPOSE)
{
    const Matrix<T> by_rows{static_cast<T *>(data), stride, 1, transpose == CONJUGATE_TRANSPOSE};
    return (order == ROW_MAJOR) == (transpose == NO_TRANSPOSE) ? by_rows : by_rows.transposed();
}

int fortran_transpose(const char *letter)
{
    const int lower = *letter | 0x20;
    return lower == 'n' ? NO_TRANSPOSE : lower == 'c' ? CONJUGATE_TRANSPOSE : NO_TRANSPOSE + 1;
}

template <class T> Vector<T> &vector_at(T *address) { return *reinterpret_cast<Vector<T> *>(address); }

template <class T> Vector<T> multiply_add(Vector<T> a, Vector<T> b, Vector<T> sum)
{
    if constexpr (sizeof(T) == 8) {
        return __builtin_wasm_relaxed_madd_f64x2(a, b, sum);
    } else {
        return __builtin_wasm_relaxed_madd_f32x4(a, b, sum);
    }
}

template <class T> Vector<T> splat(T value)
{
    if constexpr (sizeof(T) == 8) {
        return Vector<T>{value, value};
    } else {
        return Vector<T>{value, value, value, value};
    }
}

// Unlike the operator of std::complex, this does not try to recover infinities, and neither does numpy.
template <class T> T times(T a, T b)
{
    if constexpr (IS_REAL<T>) {
        return a * b;
    } else {
        return {a.real() * b.real() - a.imag() * b.imag(), a.real() * b.imag() + a.imag() * b.real()};
    }
}

template <class T> T dot(int count, T *x, int x_stride, T *y, int y_stride, bool conjugate_x = false)
{
    T sum = 0;
    int i = 0;
    if constexpr (IS_REAL<T>) {
        if (x_stride == 1 && y_stride == 1 && count >= 4 * LANES<T>) {
            Vector<T> sums[4] = {};
            while (i + 4 * LANES<T> <= count) {
                for (Vector<T> &partial : sums) {
                    partial = multiply_add<T>(vector_at(x + i), vector_at(y + i), partial);
                    i += LANES<T>;
                }
            }
            const Vector<T> total = (sums[0] + sums[1]) + (sums[2] + sums[3]);
            for (int lane = 0; lane < LANES<T>; lane++) sum += total[lane];
        }
    } else if (conjugate_x) {
        for (; i < count; i++) sum += times(std::conj(x[i * x_stride]), y[i * y_stride]);
    }
    for (; i < count; i++) sum += times(x[i * x_stride], y[i * y_stride]);
    return sum;
}

// y += factor * x
template <class T> void axpy(int count, T factor, Matrix<T> x, Matrix<T> y)
{
    if (x.row_stride == 1 && y.row_stride == 1) {
        for (int i = 0; i < count; i++) y.data[i] += times(factor, x.data[i]);
    } else {
        for (int i = 0; i < count; i++) y.at(i, 0) += times(factor, x.at(i, 0));
    }
}

// Copies up to WIDTH rows column by column, and pads them with zeros.
template <int WIDTH, class T> void pack(Matrix<T> source, int rows, int depth, T *packed)
{
    for (int k = 0; k < depth; k++, packed += WIDTH) {
        if (rows >= WIDTH) {
            for (int i = 0; i < WIDTH; i++) packed[i] = source.at(i, k);
        } else {
            for (int i = 0; i < WIDTH; i++) packed[i] = i < rows ? source.at(i, k) : 0;
        }
    }
}

// c += alpha * a * b for one tile, of which `shape` is inside the matrix.
template <class T> __attribute__((noinline)) void add_tile(Shape shape, T alpha, T *a, T *b, Matrix<T> c)
{
    Vector<T> sums[TILE_COLUMNS][2] = {};
#pragma clang loop unroll_count(2)
    for (int k = 0; k < shape.depth; k++, a += TILE_ROWS<T>, b += TILE_COLUMNS) {
        const Vector<T> upper = vector_at(a), lower = vector_at(a + LANES<T>);
        for (int j = 0; j < TILE_COLUMNS; j++) {
            sums[j][0] = multiply_add<T>(upper, splat(b[j]), sums[j][0]);
            sums[j][1] = multiply_add<T>(lower, splat(b[j]), sums[j][1]);
        }
    }
    T tile[TILE_COLUMNS][TILE_ROWS<T>];
    for (int j = 0; j < TILE_COLUMNS; j++) {
        vector_at(tile[j]) = sums[j][0] * alpha;
        vector_at(tile[j] + LANES<T>) = sums[j][1] * alpha;
    }
    for (int j = 0; j < std::min(shape.columns, TILE_COLUMNS); j++) {
        if (shape.rows >= TILE_ROWS<T> && c.row_stride == 1) {
            vector_at(&c.at(0, j)) += vector_at(tile[j]);
            vector_at(&c.at(LANES<T>, j)) += vector_at(tile[j] + LANES<T>);
        } else {
            for (int i = 0; i < std::min(shape.rows, TILE_ROWS<T>); i++) c.at(i, j) += tile[j][i];
        }
    }
}

// c += alpha * a * b for at most BLOCK_ROWS rows and BLOCK_DEPTH.
template <class T> __attribute__((noinline)) void add_block(Shape shape, T alpha, Matrix<T> a, Matrix<T> b, Matrix<T> c)
{
    alignas(64) T packed_a[BLOCK_ROWS<T> * BLOCK_DEPTH], packed_b[TILE_COLUMNS * BLOCK_DEPTH];
    const auto [rows, columns, depth] = shape;
    for (int i = 0; i < rows; i += TILE_ROWS<T>) pack<TILE_ROWS<T>>(a.from(i, 0), rows - i, depth, packed_a + i * depth);
    for (int j = 0; j < columns; j += TILE_COLUMNS) {
        pack<TILE_COLUMNS>(b.from(0, j).transposed(), columns - j, depth, packed_b);
        for (int i = 0; i < rows; i += TILE_ROWS<T>) {
            add_tile({rows - i, columns - j, depth}, alpha, packed_a + i * depth, packed_b, c.from(i, j));
        }
    }
}

// c += alpha * a * b
template <class T> void add_product(Shape shape, T alpha, Matrix<T> a, Matrix<T> b, Matrix<T> c)
{
    const auto [rows, columns, depth] = shape;
    if (c.row_stride > c.column_stride) {
        add_product({columns, rows, depth}, alpha, b.transposed(), a.transposed(), c.transposed());
    } else if (double(rows) * columns * depth <= SMALL_PRODUCT) {
        for (int j = 0; j < columns; j++) {
            for (int i = 0; i < rows; i++) {
                T sum = 0;
                for (int k = 0; k < depth; k++) sum += a.at(i, k) * b.at(k, j);
                c.at(i, j) += alpha * sum;
            }
        }
    } else {
        for (int k = 0; k < depth; k += BLOCK_DEPTH) {
            for (int i = 0; i < rows; i += BLOCK_ROWS<T>) {
                const Shape block{std::min(rows - i, BLOCK_ROWS<T>), columns, std::min(depth - k, BLOCK_DEPTH)};
                add_block(block, alpha, a.from(i, k), b.from(k, 0), c.from(i, 0));
            }
        }
    }
}

// A complex product consists of the four products of the operands' real and imaginary parts.
template <class T>
void add_product(Shape shape, Complex<T> alpha, Matrix<Complex<T>> a, Matrix<Complex<T>> b, Matrix<Complex<T>> c)
{
    using C = Complex<T>;
    const C a_units[] = {1, C(0, a.conjugated ? -1 : 1)}, b_units[] = {1, C(0, b.conjugated ? -1 : 1)};
    for (int i = 0; i < 2; i++) {
        for (int j = 0; j < 2; j++) {
            const C factor = times(alpha, times(a_units[i], b_units[j]));
            if (factor.real() != 0) add_product(shape, factor.real(), part(a, i), part(b, j), part(c, 0));
            if (factor.imag() != 0) add_product(shape, factor.imag(), part(a, i), part(b, j), part(c, 1));
        }
    }
}

// Multiplies a matrix by beta. If beta is zero, the matrix need not be initialised.
template <class T> Matrix<T> scaled(int rows, int columns, T beta, Matrix<T> c)
{
    if (beta == T(1)) return c;
    if (c.row_stride > c.column_stride) return scaled(columns, rows, beta, c.transposed()).transposed();
    for (int j = 0; j < columns; j++) {
        for (int i = 0; i < rows; i++) c.at(i, j) = beta == T(0) ? 0 : times(beta, c.at(i, j));
    }
    return c;
}

// y += alpha * a * x, reading the matrix in the order in which it is stored.
template <class T> void add_vector_product(Shape shape, T alpha, Matrix<T> a, Matrix<T> x, Matrix<T> y)
{
    const auto scale = [alpha](T value) { return alpha == T(1) ? value : times(alpha, value); };
    if (a.column_stride == 1) {
        for (int i = 0; i < shape.rows; i++) y.at(i, 0) += scale(dot(shape.depth, &a.at(i, 0), 1, x.data, x.row_stride));
    } else {
        for (int k = 0; k < shape.depth; k++) axpy(shape.rows, scale(x.at(k, 0)), a.from(0, k), y);
    }
}

template <class T> Matrix<T> column(void *data, int stride) { return {static_cast<T *>(data), stride, 0}; }

// CBLAS passes real scalars by value and complex ones by address.
template <class T> using Scalar = std::conditional_t<IS_REAL<T>, T, const T *>;
template <class T> T value_of(T scalar) { return scalar; }
template <class T> T value_of(const T *scalar) { return *scalar; }

} // namespace

// numpy mirrors the upper triangle of the result of syrk into the lower one, so syrk may compute both.
#define ROUTINES(prefix, T) \
    void cblas_##prefix##axpy(int n, Scalar<T> alpha, T *x, int incx, T *y, int incy) \
    { \
        axpy(n, value_of(alpha), column<T>(x, incx), column<T>(y, incy)); \
    } \
    void cblas_##prefix##gemv(int order, int trans, int m, int n, Scalar<T> alpha, T *a, int lda, T *x, int incx, \
                              Scalar<T> beta, T *y, int incy) \
    { \
        const Shape shape = trans == NO_TRANSPOSE ? Shape{m, 1, n} : Shape{n, 1, m}; \
        add_vector_product(shape, value_of(alpha), operand<T>(a, lda, order, trans), column<T>(x, incx), \
                           scaled(shape.rows, 1, value_of(beta), column<T>(y, incy))); \
    } \
    void cblas_##prefix##gemm(int order, int trans_a, int trans_b, int m, int n, int k, Scalar<T> alpha, T *a, \
                              int lda, T *b, int ldb, Scalar<T> beta, T *c, int ldc) \
    { \
        add_product({m, n, k}, value_of(alpha), operand<T>(a, lda, order, trans_a), \
                    operand<T>(b, ldb, order, trans_b), scaled(m, n, value_of(beta), operand<T>(c, ldc, order))); \
    } \
    void cblas_##prefix##syrk(int order, int, int trans, int n, int k, Scalar<T> alpha, T *a, int lda, \
                              Scalar<T> beta, T *c, int ldc) \
    { \
        const Matrix<T> left = operand<T>(a, lda, order, trans); \
        add_product({n, n, k}, value_of(alpha), left, left.transposed(), \
                    scaled(n, n, value_of(beta), operand<T>(c, ldc, order))); \
    } \
    int prefix##gemm_(char *trans_a, char *trans_b, int *m, int *n, int *k, T *alpha, T *a, int *lda, T *b, int *ldb, \
                      T *beta, T *c, int *ldc) \
    { \
        const int order = ROW_MAJOR + 1; \
        add_product({*m, *n, *k}, *alpha, operand<T>(a, *lda, order, fortran_transpose(trans_a)), \
                    operand<T>(b, *ldb, order, fortran_transpose(trans_b)), \
                    scaled(*m, *n, *beta, operand<T>(c, *ldc, order))); \
        return 0; \
    }

#define REAL_ROUTINES(prefix, T) \
    ROUTINES(prefix, T) \
    T cblas_##prefix##dot(int n, T *x, int incx, T *y, int incy) { return dot(n, x, incx, y, incy); }

#define COMPLEX_ROUTINES(prefix, T) \
    ROUTINES(prefix, T) \
    void cblas_##prefix##dotu_sub(int n, T *x, int incx, T *y, int incy, T *sum) { *sum = dot(n, x, incx, y, incy); } \
    void cblas_##prefix##dotc_sub(int n, T *x, int incx, T *y, int incy, T *sum) \
    { \
        *sum = dot(n, x, incx, y, incy, true); \
    }

extern "C" {
REAL_ROUTINES(s, float)
REAL_ROUTINES(d, double)
COMPLEX_ROUTINES(c, Complex<float>)
COMPLEX_ROUTINES(z, Complex<double>)
}
