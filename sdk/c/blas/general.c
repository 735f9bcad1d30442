// The product of general matrices.
#include "product.h"

void KERNEL(gemm)(char *transa, char *transb, int *m, int *n, int *k, scalar *alpha, scalar *a, int *lda, scalar *b,
                  int *ldb, scalar *beta, scalar *c, int *ldc)
{
    const matrix result = stored(c, *m, *n, *ldc);
    scale(*beta, result);
    add_product(*alpha, operand(transa, a, *m, *k, *lda), operand(transb, b, *k, *n, *ldb), result);
}
