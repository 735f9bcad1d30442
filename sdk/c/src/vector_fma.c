// The fused multiply-add of immintrin.h. WebAssembly's instruction may round twice, so it is tested first. It is not
// in the header, because enabling it would let the compiler fuse other operations in the user's file.
#include <immintrin.h>

#if __clang_major__ >= 19
#define RELAXED __attribute__((target("relaxed-simd"), no_builtin))
#define MULTIPLY_ADD(shape, a, b, c) __builtin_wasm_relaxed_madd_##shape(a, b, c)
#else
#define RELAXED
#define MULTIPLY_ADD(shape, a, b, c) ((a) * (b) + (c))
#endif

RELAXED __m128 __faasm_fma_ps(__m128 a, __m128 b, __m128 c)
{
    // The square of the first constant rounds to the negation of the second.
    static const volatile __m128 probe = {1 + 0x1p-15f}, rounded = {-1 - 0x1p-14f};
    if (MULTIPLY_ADD(f32x4, probe, probe, rounded)[0] != 0)
        return MULTIPLY_ADD(f32x4, a, b, c);
    return (__m128){fmaf(a[0], b[0], c[0]), fmaf(a[1], b[1], c[1]), fmaf(a[2], b[2], c[2]), fmaf(a[3], b[3], c[3])};
}

RELAXED __m128d __faasm_fma_pd(__m128d a, __m128d b, __m128d c)
{
    static const volatile __m128d probe = {1 + 0x1p-30}, rounded = {-1 - 0x1p-29};
    if (MULTIPLY_ADD(f64x2, probe, probe, rounded)[0] != 0)
        return MULTIPLY_ADD(f64x2, a, b, c);
    return (__m128d){fma(a[0], b[0], c[0]), fma(a[1], b[1], c[1])};
}
