// What programs use of x86's vectors beyond SSE2: sums of neighbours (SSE3), a few of SSE4.1, and AVX's and FMA's
// vectors of 32 bytes, each of which is two here.
#ifndef FAASM_POSIX_IMMINTRIN_H
#define FAASM_POSIX_IMMINTRIN_H

#include <emmintrin.h>

FAASM_VECTOR __m128 _mm_hadd_ps(__m128 a, __m128 b)
{
    return __builtin_shufflevector(a, b, 0, 2, 4, 6) + __builtin_shufflevector(a, b, 1, 3, 5, 7);
}
FAASM_VECTOR __m128d _mm_hadd_pd(__m128d a, __m128d b) { return _mm_unpacklo_pd(a, b) + _mm_unpackhi_pd(a, b); }
FAASM_VECTOR __m128 _mm_movehdup_ps(__m128 a) { return (__m128){a[1], a[1], a[3], a[3]}; }
FAASM_VECTOR __m128 _mm_moveldup_ps(__m128 a) { return (__m128){a[0], a[0], a[2], a[2]}; }
FAASM_EACH(_mm_mullo_epi32, __m128i, __faasm_u32, *)
FAASM_VECTOR __m128i _mm_min_epi32(__m128i a, __m128i b)
{
    __m128i less = _mm_cmplt_epi32(a, b);
    return (less & a) | (~less & b);
}
FAASM_VECTOR __m128i _mm_max_epi32(__m128i a, __m128i b)
{
    __m128i greater = _mm_cmpgt_epi32(a, b);
    return (greater & a) | (~greater & b);
}
FAASM_VECTOR __m128 _mm_blendv_ps(__m128 a, __m128 b, __m128 mask)
{
    __faasm_i32 second = (__faasm_i32)mask < 0;
    return (__m128)((second & (__faasm_i32)b) | (~second & (__faasm_i32)a));
}
#define _mm_extract_epi32(a, index) (((__faasm_i32)(a))[(index)&3])

typedef float __m256 __attribute__((vector_size(32), aligned(32), may_alias));
typedef float __m256_u __attribute__((vector_size(32), aligned(1), may_alias));
typedef double __m256d __attribute__((vector_size(32), aligned(32), may_alias));
typedef double __m256d_u __attribute__((vector_size(32), aligned(1), may_alias));
typedef long long __m256i __attribute__((vector_size(32), aligned(32), may_alias));
typedef long long __m256i_u __attribute__((vector_size(32), aligned(1), may_alias));
typedef uint32_t __faasm_wide_u32 __attribute__((vector_size(32)));

#define FAASM_LOW_ps(a) __builtin_shufflevector(a, a, 0, 1, 2, 3)
#define FAASM_HIGH_ps(a) __builtin_shufflevector(a, a, 4, 5, 6, 7)
#define FAASM_JOIN_ps(low, high) __builtin_shufflevector(low, high, 0, 1, 2, 3, 4, 5, 6, 7)
#define FAASM_LOW_pd(a) __builtin_shufflevector(a, a, 0, 1)
#define FAASM_HIGH_pd(a) __builtin_shufflevector(a, a, 2, 3)
#define FAASM_JOIN_pd(low, high) __builtin_shufflevector(low, high, 0, 1, 2, 3)
// Applies the 16-byte form of an operation to both halves.
#define FAASM_HALVES(name, suffix, vector)                                                        \
    FAASM_VECTOR vector _mm256_##name##_##suffix(vector a, vector b)                              \
    {                                                                                             \
        return FAASM_JOIN_##suffix(                                                               \
            _mm_##name##_##suffix(FAASM_LOW_##suffix(a), FAASM_LOW_##suffix(b)),                  \
            _mm_##name##_##suffix(FAASM_HIGH_##suffix(a), FAASM_HIGH_##suffix(b)));               \
    }

#define FAASM_AVX(suffix, vector, loose, real, half)                                              \
    FAASM_VECTOR vector _mm256_setzero_##suffix(void) { return (vector){0}; }                     \
    FAASM_VECTOR vector _mm256_set1_##suffix(real a)                                              \
    {                                                                                             \
        return FAASM_JOIN_##suffix(_mm_set1_##suffix(a), _mm_set1_##suffix(a));                   \
    }                                                                                             \
    FAASM_VECTOR half _mm256_extractf128_##suffix(vector a, int index)                            \
    {                                                                                             \
        return index & 1 ? FAASM_HIGH_##suffix(a) : FAASM_LOW_##suffix(a);                        \
    }                                                                                             \
    FAASM_VECTOR vector _mm256_load_##suffix(const real *from) { return *(const vector *)from; }  \
    FAASM_VECTOR vector _mm256_loadu_##suffix(const real *from) { return *(const loose *)from; }  \
    FAASM_VECTOR void _mm256_store_##suffix(real *to, vector a) { *(vector *)to = a; }            \
    FAASM_VECTOR void _mm256_storeu_##suffix(real *to, vector a) { *(loose *)to = a; }            \
    FAASM_VECTOR void _mm256_stream_##suffix(real *to, vector a) { *(vector *)to = a; }           \
    FAASM_EACH(_mm256_add_##suffix, vector, vector, +)                                            \
    FAASM_EACH(_mm256_sub_##suffix, vector, vector, -)                                            \
    FAASM_EACH(_mm256_mul_##suffix, vector, vector, *)                                            \
    FAASM_EACH(_mm256_div_##suffix, vector, vector, /)                                            \
    FAASM_EACH(_mm256_and_##suffix, vector, __m256i, &)                                           \
    FAASM_EACH(_mm256_or_##suffix, vector, __m256i, |)                                            \
    FAASM_EACH(_mm256_xor_##suffix, vector, __m256i, ^)                                           \
    FAASM_HALVES(min, suffix, vector)                                                             \
    FAASM_HALVES(max, suffix, vector)                                                             \
    FAASM_HALVES(hadd, suffix, vector)                                                            \
    FAASM_VECTOR vector _mm256_sqrt_##suffix(vector a)                                            \
    {                                                                                             \
        return FAASM_JOIN_##suffix(_mm_sqrt_##suffix(FAASM_LOW_##suffix(a)),                      \
                                   _mm_sqrt_##suffix(FAASM_HIGH_##suffix(a)));                    \
    }
FAASM_AVX(ps, __m256, __m256_u, float, __m128)
FAASM_AVX(pd, __m256d, __m256d_u, double, __m128d)

FAASM_VECTOR __m256 _mm256_broadcast_ss(const float *a) { return _mm256_set1_ps(*a); }
FAASM_VECTOR __m256d _mm256_broadcast_sd(const double *a) { return _mm256_set1_pd(*a); }
FAASM_VECTOR __m256d _mm256_set_pd(double d, double c, double b, double a) { return (__m256d){a, b, c, d}; }
FAASM_VECTOR __m256d _mm256_setr_pd(double a, double b, double c, double d) { return (__m256d){a, b, c, d}; }
FAASM_VECTOR __m128d _mm256_castpd256_pd128(__m256d a) { return (__m128d){a[0], a[1]}; }
FAASM_VECTOR __m128 _mm256_castps256_ps128(__m256 a) { return (__m128){a[0], a[1], a[2], a[3]}; }
FAASM_VECTOR void _mm256_zeroupper(void) {}

FAASM_VECTOR __m256i _mm256_setzero_si256(void) { return (__m256i){0}; }
FAASM_VECTOR __m256i _mm256_set1_epi32(int a) { return (__m256i)((__faasm_wide_u32){0} + (uint32_t)a); }
FAASM_VECTOR __m256i _mm256_loadu_si256(const __m256i_u *from) { return *from; }
FAASM_VECTOR __m256i _mm256_load_si256(const __m256i *from) { return *from; }
FAASM_VECTOR void _mm256_storeu_si256(__m256i_u *to, __m256i a) { *to = a; }
FAASM_VECTOR void _mm256_store_si256(__m256i *to, __m256i a) { *to = a; }
FAASM_EACH(_mm256_add_epi32, __m256i, __faasm_wide_u32, +)
FAASM_EACH(_mm256_sub_epi32, __m256i, __faasm_wide_u32, -)
FAASM_EACH(_mm256_mullo_epi32, __m256i, __faasm_wide_u32, *)
FAASM_EACH(_mm256_add_epi64, __m256i, __m256i, +)
FAASM_EACH(_mm256_and_si256, __m256i, __m256i, &)
FAASM_EACH(_mm256_or_si256, __m256i, __m256i, |)
FAASM_EACH(_mm256_xor_si256, __m256i, __m256i, ^)

// A fused multiply-add rounds once, which takes a call here. With -ffast-math it is inlined, and rounds twice.
__m128 __faasm_fma_ps(__m128 a, __m128 b, __m128 c) __asm__("__faasm_fma_ps") __attribute__((const));
__m128d __faasm_fma_pd(__m128d a, __m128d b, __m128d c) __asm__("__faasm_fma_pd") __attribute__((const));
#if defined(__FAST_MATH__)
#define FAASM_FMA(suffix, count, scalar) return a * b + c
#elif defined(__wasm_simd128__)
#define FAASM_FMA(suffix, count, scalar) return __faasm_fma_##suffix(a, b, c)
#else
#define FAASM_FMA(suffix, count, scalar)                                                          \
    for (int i = 0; i < count; i++)                                                               \
        a[i] = scalar(a[i], b[i], c[i]);                                                          \
    return a
#endif
FAASM_VECTOR __m128 _mm_fmadd_ps(__m128 a, __m128 b, __m128 c) { FAASM_FMA(ps, 4, fmaf); }
FAASM_VECTOR __m128d _mm_fmadd_pd(__m128d a, __m128d b, __m128d c) { FAASM_FMA(pd, 2, fma); }
FAASM_VECTOR __m256 _mm256_fmadd_ps(__m256 a, __m256 b, __m256 c)
{
    return FAASM_JOIN_ps(_mm_fmadd_ps(FAASM_LOW_ps(a), FAASM_LOW_ps(b), FAASM_LOW_ps(c)),
                         _mm_fmadd_ps(FAASM_HIGH_ps(a), FAASM_HIGH_ps(b), FAASM_HIGH_ps(c)));
}
FAASM_VECTOR __m256d _mm256_fmadd_pd(__m256d a, __m256d b, __m256d c)
{
    return FAASM_JOIN_pd(_mm_fmadd_pd(FAASM_LOW_pd(a), FAASM_LOW_pd(b), FAASM_LOW_pd(c)),
                         _mm_fmadd_pd(FAASM_HIGH_pd(a), FAASM_HIGH_pd(b), FAASM_HIGH_pd(c)));
}
#define FAASM_FUSED(prefix, suffix, vector)                                                       \
    FAASM_VECTOR vector prefix##_fmsub_##suffix(vector a, vector b, vector c)                     \
    {                                                                                             \
        return prefix##_fmadd_##suffix(a, b, -c);                                                 \
    }                                                                                             \
    FAASM_VECTOR vector prefix##_fnmadd_##suffix(vector a, vector b, vector c)                    \
    {                                                                                             \
        return prefix##_fmadd_##suffix(-a, b, c);                                                 \
    }
FAASM_FUSED(_mm, ps, __m128)
FAASM_FUSED(_mm, pd, __m128d)
FAASM_FUSED(_mm256, ps, __m256)
FAASM_FUSED(_mm256, pd, __m256d)

#endif
