// MATMUL for two matrices of one of the types of BLAS. src/cc/fortran/matmul.rs generates the calls.
#include <ISO_Fortran_binding.h>
#include <stdio.h>
#include <stdlib.h>

#include "../../c/blas/product.h"

enum { SIZE = sizeof(scalar) };

static matrix view(const CFI_cdesc_t *a)
{
    return (matrix){a->base_addr, a->dim[0].extent, a->dim[1].extent, a->dim[0].sm / SIZE, a->dim[1].sm / SIZE, false};
}

static scalar element(const CFI_cdesc_t *a, int i, int j)
{
    return *(scalar *)((char *)a->base_addr + (i * a->dim[0].sm + j * a->dim[1].sm));
}

// This may be false for a component of an array of structures.
static bool has_whole_strides(const CFI_cdesc_t *a) { return a->dim[0].sm % SIZE == 0 && a->dim[1].sm % SIZE == 0; }

void TYPED(_FortranFaasmMatmul_, )(const CFI_cdesc_t *a, const CFI_cdesc_t *b, const CFI_cdesc_t *c)
{
    const matrix left = view(a), right = view(b), result = view(c);
    if (left.columns != right.rows) {
        fprintf(stderr, "Fortran runtime error: MATMUL: unacceptable operand shapes (%dx%d, %dx%d)\n", left.rows,
                left.columns, right.rows, right.columns);
        exit(2);
    }
    if ((double)left.rows * left.columns * right.columns >= MIN_HOST_PRODUCT && has_whole_strides(a) && has_whole_strides(b)) {
        scale(0, result);
        return add_product(1, left, right, result);
    }
    for (int j = 0; j < result.columns; j++) {
        for (int i = 0; i < result.rows; i++) {
            scalar sum = 0;
            for (int k = 0; k < left.columns; k++)
                sum += times(element(a, i, k), element(b, k, j));
            *at(result, i, j) = sum;
        }
    }
}
