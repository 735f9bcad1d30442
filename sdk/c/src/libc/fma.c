// fma with the processor's instruction. WebAssembly offers it only as a relaxed operation, which a node may also
// compute with two roundings. A second lane with known operands tells which of the two happened, so the result is
// the same on every node.
#include <math.h>

#include "wide.h"

// Older compilers lack the operation, and their programs use the libc's emulation.
#if __clang_major__ >= 19

typedef double Pair __attribute__((vector_size(16)));

// The product is exact in a `long double`. Rounding the sum to odd makes the second rounding harmless (Boldo and
// Melquiond, 2008).
NOINLINE double emulate(double x, double y, double z)
{
    const long double product = (long double)x * y;
    union {
        long double value;
        uint128 bits;
    } sum = {product + z};
    const long double z_part = sum.value - product, error = (product - (sum.value - z_part)) + (z - z_part);
    if (sum.bits % 2 == 0 && (error < 0 || error > 0))
        sum.bits += (error < 0) == (sum.value < 0) ? 1 : -1;
    return (double)sum.value;
}

REPLACEMENT __attribute__((target("relaxed-simd"))) double fma(double x, double y, double z)
{
    // The square of this number rounds to the constant that is subtracted.
    const double probe = 1 + 0x1p-30;
    const Pair result = __builtin_wasm_relaxed_madd_f64x2((Pair){x, probe}, (Pair){y, probe}, (Pair){z, -1 - 0x1p-29});
    return LIKELY(result[1] != 0) ? result[0] : emulate(x, y, z);
}

#endif
