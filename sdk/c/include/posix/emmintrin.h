// Vectors as x86's SSE2 has them: two doubles, and integers.
#ifndef FAASM_POSIX_EMMINTRIN_H
#define FAASM_POSIX_EMMINTRIN_H

#include <xmmintrin.h>

typedef double __m128d __attribute__((vector_size(16), aligned(16), may_alias));
typedef double __m128d_u __attribute__((vector_size(16), aligned(1), may_alias));
typedef long long __m128i __attribute__((vector_size(16), aligned(16), may_alias));
typedef long long __m128i_u __attribute__((vector_size(16), aligned(1), may_alias));
typedef int8_t __faasm_i8 __attribute__((vector_size(16)));
typedef uint8_t __faasm_u8 __attribute__((vector_size(16)));
typedef int16_t __faasm_i16 __attribute__((vector_size(16)));
typedef uint16_t __faasm_u16 __attribute__((vector_size(16)));
typedef uint32_t __faasm_u32 __attribute__((vector_size(16)));
typedef int64_t __faasm_i64 __attribute__((vector_size(16)));
typedef uint64_t __faasm_u64 __attribute__((vector_size(16)));

FAASM_VECTOR __m128d _mm_set_pd(double b, double a) { return (__m128d){a, b}; }
FAASM_VECTOR __m128d _mm_setr_pd(double a, double b) { return (__m128d){a, b}; }
FAASM_VECTOR __m128d _mm_set1_pd(double a) { return (__m128d){a, a}; }
FAASM_VECTOR __m128d _mm_set_sd(double a) { return (__m128d){a}; }
FAASM_VECTOR __m128d _mm_setzero_pd(void) { return (__m128d){0}; }
FAASM_VECTOR __m128d _mm_load_pd(const double *from) { return *(const __m128d *)from; }
FAASM_VECTOR __m128d _mm_loadu_pd(const double *from) { return *(const __m128d_u *)from; }
FAASM_VECTOR __m128d _mm_load1_pd(const double *from) { return _mm_set1_pd(*from); }
FAASM_VECTOR __m128d _mm_load_sd(const double *from) { return _mm_set_sd(*from); }
FAASM_VECTOR void _mm_store_pd(double *to, __m128d a) { *(__m128d *)to = a; }
FAASM_VECTOR void _mm_storeu_pd(double *to, __m128d a) { *(__m128d_u *)to = a; }
FAASM_VECTOR void _mm_stream_pd(double *to, __m128d a) { *(__m128d *)to = a; }
FAASM_VECTOR void _mm_store_sd(double *to, __m128d a) { *to = a[0]; }
FAASM_VECTOR double _mm_cvtsd_f64(__m128d a) { return a[0]; }
FAASM_EACH(_mm_add_pd, __m128d, __m128d, +)
FAASM_EACH(_mm_sub_pd, __m128d, __m128d, -)
FAASM_EACH(_mm_mul_pd, __m128d, __m128d, *)
FAASM_EACH(_mm_div_pd, __m128d, __m128d, /)
FAASM_EACH(_mm_and_pd, __m128d, __faasm_i64, &)
FAASM_EACH(_mm_or_pd, __m128d, __faasm_i64, |)
FAASM_EACH(_mm_xor_pd, __m128d, __faasm_i64, ^)
FAASM_EACH(_mm_cmpeq_pd, __m128d, __m128d, ==)
FAASM_EACH(_mm_cmplt_pd, __m128d, __m128d, <)
FAASM_EACH(_mm_cmple_pd, __m128d, __m128d, <=)
FAASM_EACH(_mm_cmpgt_pd, __m128d, __m128d, >)
FAASM_EACH(_mm_cmpge_pd, __m128d, __m128d, >=)
FAASM_EXTREME(_mm_min_pd, __m128d, <, pmin_f64x2)
FAASM_EXTREME(_mm_max_pd, __m128d, >, pmax_f64x2)
FAASM_MAP(_mm_add_sd, __m128d, 1, a[i] + b[i])
FAASM_MAP(_mm_sub_sd, __m128d, 1, a[i] - b[i])
FAASM_MAP(_mm_mul_sd, __m128d, 1, a[i] * b[i])
FAASM_MAP(_mm_div_sd, __m128d, 1, a[i] / b[i])
FAASM_VECTOR __m128d _mm_andnot_pd(__m128d a, __m128d b) { return (__m128d)(~(__faasm_i64)a & (__faasm_i64)b); }
FAASM_VECTOR __m128d _mm_sqrt_pd(__m128d a)
{
    FAASM_INSTRUCTION(sqrt_f64x2(a), return (__m128d){sqrt(a[0]), sqrt(a[1])});
}
FAASM_VECTOR __m128d _mm_unpacklo_pd(__m128d a, __m128d b) { return (__m128d){a[0], b[0]}; }
FAASM_VECTOR __m128d _mm_unpackhi_pd(__m128d a, __m128d b) { return (__m128d){a[1], b[1]}; }
#define _mm_shuffle_pd(a, b, how)                                                                 \
    ((__m128d)__builtin_shufflevector((__m128d)(a), (__m128d)(b), (how)&1, ((how) >> 1 & 1) + 2))
FAASM_SIGNS(_mm_movemask_pd, __m128d, __faasm_i64, 2, i64x2)

FAASM_VECTOR __m128i _mm_setzero_si128(void) { return (__m128i){0}; }
FAASM_VECTOR __m128i _mm_set1_epi8(char a) { return (__m128i)((__faasm_i8){0} + (int8_t)a); }
FAASM_VECTOR __m128i _mm_set1_epi16(short a) { return (__m128i)((__faasm_i16){0} + a); }
FAASM_VECTOR __m128i _mm_set1_epi32(int a) { return (__m128i)(__faasm_i32){a, a, a, a}; }
FAASM_VECTOR __m128i _mm_set1_epi64x(long long a) { return (__m128i){a, a}; }
FAASM_VECTOR __m128i _mm_set_epi32(int d, int c, int b, int a) { return (__m128i)(__faasm_i32){a, b, c, d}; }
FAASM_VECTOR __m128i _mm_setr_epi32(int a, int b, int c, int d) { return (__m128i)(__faasm_i32){a, b, c, d}; }
FAASM_VECTOR __m128i _mm_set_epi64x(long long b, long long a) { return (__m128i){a, b}; }
FAASM_VECTOR __m128i _mm_load_si128(const __m128i *from) { return *from; }
FAASM_VECTOR __m128i _mm_loadu_si128(const __m128i_u *from) { return *from; }
FAASM_VECTOR void _mm_store_si128(__m128i *to, __m128i a) { *to = a; }
FAASM_VECTOR void _mm_storeu_si128(__m128i_u *to, __m128i a) { *to = a; }
FAASM_VECTOR int _mm_cvtsi128_si32(__m128i a) { return ((__faasm_i32)a)[0]; }
FAASM_VECTOR __m128i _mm_cvtsi32_si128(int a) { return (__m128i)(__faasm_i32){a}; }
FAASM_VECTOR long long _mm_cvtsi128_si64(__m128i a) { return a[0]; }

#define FAASM_INTEGERS(name, operator)                                                            \
    FAASM_EACH(name##8, __m128i, __faasm_u8, operator)                                            \
    FAASM_EACH(name##16, __m128i, __faasm_u16, operator)                                          \
    FAASM_EACH(name##32, __m128i, __faasm_u32, operator)                                          \
    FAASM_EACH(name##64, __m128i, __faasm_u64, operator)
FAASM_INTEGERS(_mm_add_epi, +)
FAASM_INTEGERS(_mm_sub_epi, -)
FAASM_INTEGERS(_mm_cmpeq_epi, ==)
FAASM_EACH(_mm_cmpgt_epi8, __m128i, __faasm_i8, >)
FAASM_EACH(_mm_cmpgt_epi16, __m128i, __faasm_i16, >)
FAASM_EACH(_mm_cmpgt_epi32, __m128i, __faasm_i32, >)
FAASM_EACH(_mm_cmplt_epi8, __m128i, __faasm_i8, <)
FAASM_EACH(_mm_cmplt_epi16, __m128i, __faasm_i16, <)
FAASM_EACH(_mm_cmplt_epi32, __m128i, __faasm_i32, <)
FAASM_EACH(_mm_mullo_epi16, __m128i, __faasm_u16, *)
FAASM_EACH(_mm_and_si128, __m128i, __m128i, &)
FAASM_EACH(_mm_or_si128, __m128i, __m128i, |)
FAASM_EACH(_mm_xor_si128, __m128i, __m128i, ^)
FAASM_VECTOR __m128i _mm_andnot_si128(__m128i a, __m128i b) { return ~a & b; }
FAASM_VECTOR __m128i _mm_mul_epu32(__m128i a, __m128i b)
{
    return (__m128i)(((__faasm_u64)a & 0xffffffff) * ((__faasm_u64)b & 0xffffffff));
}

// By as many bits as a part has, or more, nothing is left but the sign.
#define FAASM_SHIFT(name, bits, operator)                                                         \
    FAASM_VECTOR __m128i name(__m128i a, int by)                                                  \
    {                                                                                             \
        const __m128i shifted = (__m128i)((__faasm_u##bits)a operator(uint##bits##_t)(by & (bits - 1))); \
        return (unsigned)by < bits ? shifted : (__m128i){0};                                      \
    }
FAASM_SHIFT(_mm_slli_epi16, 16, <<)
FAASM_SHIFT(_mm_slli_epi32, 32, <<)
FAASM_SHIFT(_mm_slli_epi64, 64, <<)
FAASM_SHIFT(_mm_srli_epi16, 16, >>)
FAASM_SHIFT(_mm_srli_epi32, 32, >>)
FAASM_SHIFT(_mm_srli_epi64, 64, >>)
FAASM_VECTOR __m128i _mm_srai_epi16(__m128i a, int by)
{
    return (__m128i)((__faasm_i16)a >> (int16_t)((unsigned)by < 16 ? by : 15));
}
FAASM_VECTOR __m128i _mm_srai_epi32(__m128i a, int by)
{
    return (__m128i)((__faasm_i32)a >> (int32_t)((unsigned)by < 32 ? by : 31));
}

#define _mm_shuffle_epi32(a, how)                                                                 \
    ((__m128i)__builtin_shufflevector((__faasm_i32)(a), (__faasm_i32){0}, (how)&3, (how) >> 2 & 3, \
                                      (how) >> 4 & 3, (how) >> 6 & 3))
#define FAASM_MIX(name, as, ...)                                                                  \
    FAASM_VECTOR __m128i name(__m128i a, __m128i b)                                               \
    {                                                                                             \
        return (__m128i)__builtin_shufflevector((as)a, (as)b, __VA_ARGS__);                       \
    }
FAASM_MIX(_mm_unpacklo_epi8, __faasm_i8, 0, 16, 1, 17, 2, 18, 3, 19, 4, 20, 5, 21, 6, 22, 7, 23)
FAASM_MIX(_mm_unpackhi_epi8, __faasm_i8, 8, 24, 9, 25, 10, 26, 11, 27, 12, 28, 13, 29, 14, 30, 15, 31)
FAASM_MIX(_mm_unpacklo_epi16, __faasm_i16, 0, 8, 1, 9, 2, 10, 3, 11)
FAASM_MIX(_mm_unpackhi_epi16, __faasm_i16, 4, 12, 5, 13, 6, 14, 7, 15)
FAASM_MIX(_mm_unpacklo_epi32, __faasm_i32, 0, 4, 1, 5)
FAASM_MIX(_mm_unpackhi_epi32, __faasm_i32, 2, 6, 3, 7)
FAASM_MIX(_mm_unpacklo_epi64, __m128i, 0, 2)
FAASM_MIX(_mm_unpackhi_epi64, __m128i, 1, 3)

FAASM_SIGNS(_mm_movemask_epi8, __m128i, __faasm_i8, 16, i8x16)

FAASM_VECTOR __m128 _mm_cvtepi32_ps(__m128i a) { return __builtin_convertvector((__faasm_i32)a, __m128); }
// On x86, NaN and all values that are out of range become INT_MIN.
FAASM_VECTOR __m128i _mm_cvttps_epi32(__m128 a)
{
    const __m128 limit = _mm_set1_ps(2147483648.0f), fits = _mm_cmplt_ps(a, limit);
    a = _mm_max_ps(_mm_or_ps(_mm_and_ps(fits, a), _mm_andnot_ps(fits, -limit)), -limit);
    return (__m128i)__builtin_convertvector(a, __faasm_i32);
}
FAASM_VECTOR __m128 __faasm_nearest_ps(__m128 a)
{
    FAASM_INSTRUCTION(nearest_f32x4(a), return (__m128){rintf(a[0]), rintf(a[1]), rintf(a[2]), rintf(a[3])});
}
FAASM_VECTOR __m128i _mm_cvtps_epi32(__m128 a) { return _mm_cvttps_epi32(__faasm_nearest_ps(a)); }
FAASM_VECTOR __m128d _mm_cvtps_pd(__m128 a)
{
    return __builtin_convertvector(__builtin_shufflevector(a, a, 0, 1), __m128d);
}
FAASM_VECTOR __m128 _mm_cvtpd_ps(__m128d a)
{
    return __builtin_convertvector(__builtin_shufflevector(a, _mm_setzero_pd(), 0, 1, 2, 3), __m128);
}
FAASM_VECTOR __m128d _mm_cvtepi32_pd(__m128i a)
{
    return __builtin_convertvector(__builtin_shufflevector((__faasm_i32)a, (__faasm_i32)a, 0, 1), __m128d);
}
FAASM_VECTOR __m128i _mm_castps_si128(__m128 a) { return (__m128i)a; }
FAASM_VECTOR __m128 _mm_castsi128_ps(__m128i a) { return (__m128)a; }
FAASM_VECTOR __m128i _mm_castpd_si128(__m128d a) { return (__m128i)a; }
FAASM_VECTOR __m128d _mm_castsi128_pd(__m128i a) { return (__m128d)a; }
FAASM_VECTOR __m128 _mm_castpd_ps(__m128d a) { return (__m128)a; }
FAASM_VECTOR __m128d _mm_castps_pd(__m128 a) { return (__m128d)a; }

#endif
