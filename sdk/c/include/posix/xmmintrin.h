// Vectors as x86's SSE has them, by the instructions of WebAssembly: what programs for Intel's processors use of
// four floats. emmintrin.h has SSE2, immintrin.h the rest.
#ifndef FAASM_POSIX_XMMINTRIN_H
#define FAASM_POSIX_XMMINTRIN_H

#include <math.h>
#include <stdint.h>
#include <stdlib.h>

typedef float __m128 __attribute__((vector_size(16), aligned(16), may_alias));
typedef float __m128_u __attribute__((vector_size(16), aligned(1), may_alias));
typedef int32_t __faasm_i32 __attribute__((vector_size(16)));

#define FAASM_VECTOR static inline __attribute__((always_inline, unused))
// A function that is an operator of C's, on each part.
#define FAASM_EACH(name, type, as, operator)                                                      \
    FAASM_VECTOR type name(type a, type b) { return (type)((as)a operator(as) b); }
// One that is a function, on each part.
#define FAASM_MAP(name, type, count, ...)                                                         \
    FAASM_VECTOR type name(type a, type b)                                                        \
    {                                                                                             \
        for (int i = 0; i < count; i++)                                                           \
            a[i] = __VA_ARGS__;                                                                   \
        return a;                                                                                 \
    }

// The body of a function that is one SIMD instruction, and the statements that replace it with -mno-simd128.
#ifdef __wasm_simd128__
#define FAASM_INSTRUCTION(instruction, ...) return __builtin_wasm_##instruction
#else
#define FAASM_INSTRUCTION(instruction, ...) __VA_ARGS__
#endif
// Collects the sign bits of all lanes.
#define FAASM_SIGNS(name, type, as, count, shape)                                                 \
    FAASM_VECTOR int name(type a)                                                                 \
    {                                                                                             \
        FAASM_INSTRUCTION(bitmask_##shape((as)a), int mask = 0;                                   \
                          for (int i = 0; i < count; i++) mask |= (((as)a)[i] < 0) << i;          \
                          return mask);                                                           \
    }
// A minimum or maximum, which is the second operand if the two are equal or unordered.
#define FAASM_EXTREME(name, type, operator, instruction)                                          \
    FAASM_VECTOR type name(type a, type b)                                                        \
    {                                                                                             \
        FAASM_INSTRUCTION(instruction(b, a), __faasm_i32 first = (__faasm_i32)(a operator b);     \
                          return (type)((first & (__faasm_i32)a) | (~first & (__faasm_i32)b)));   \
    }

#define _MM_SHUFFLE(d, c, b, a) ((d) << 6 | (c) << 4 | (b) << 2 | (a))
#define _MM_HINT_NTA 0
#define _MM_HINT_T2 1
#define _MM_HINT_T1 2
#define _MM_HINT_T0 3
#define _mm_prefetch(address, hint) ((void)(address))

// Clang's mm_malloc.h has this guard, and defines the same functions.
#ifndef __MM_MALLOC_H
#define __MM_MALLOC_H
FAASM_VECTOR void *_mm_malloc(size_t size, size_t alignment)
{
    void *memory = NULL;
    alignment = alignment < sizeof(void *) ? sizeof(void *) : alignment;
    return posix_memalign(&memory, alignment, size) == 0 ? memory : NULL;
}
FAASM_VECTOR void _mm_free(void *memory) { free(memory); }
#endif
FAASM_VECTOR void _mm_sfence(void) { __atomic_thread_fence(__ATOMIC_SEQ_CST); }
FAASM_VECTOR void _mm_pause(void) {}

FAASM_VECTOR __m128 _mm_set_ps(float d, float c, float b, float a) { return (__m128){a, b, c, d}; }
FAASM_VECTOR __m128 _mm_setr_ps(float a, float b, float c, float d) { return (__m128){a, b, c, d}; }
FAASM_VECTOR __m128 _mm_set1_ps(float a) { return (__m128){a, a, a, a}; }
FAASM_VECTOR __m128 _mm_set_ps1(float a) { return _mm_set1_ps(a); }
FAASM_VECTOR __m128 _mm_set_ss(float a) { return (__m128){a}; }
FAASM_VECTOR __m128 _mm_setzero_ps(void) { return (__m128){0}; }
FAASM_VECTOR __m128 _mm_load_ps(const float *from) { return *(const __m128 *)from; }
FAASM_VECTOR __m128 _mm_loadu_ps(const float *from) { return *(const __m128_u *)from; }
FAASM_VECTOR __m128 _mm_load1_ps(const float *from) { return _mm_set1_ps(*from); }
FAASM_VECTOR __m128 _mm_load_ps1(const float *from) { return _mm_set1_ps(*from); }
FAASM_VECTOR __m128 _mm_load_ss(const float *from) { return _mm_set_ss(*from); }
FAASM_VECTOR void _mm_store_ps(float *to, __m128 a) { *(__m128 *)to = a; }
FAASM_VECTOR void _mm_storeu_ps(float *to, __m128 a) { *(__m128_u *)to = a; }
FAASM_VECTOR void _mm_stream_ps(float *to, __m128 a) { *(__m128 *)to = a; }
FAASM_VECTOR void _mm_store_ss(float *to, __m128 a) { *to = a[0]; }
FAASM_VECTOR float _mm_cvtss_f32(__m128 a) { return a[0]; }

FAASM_EACH(_mm_add_ps, __m128, __m128, +)
FAASM_EACH(_mm_sub_ps, __m128, __m128, -)
FAASM_EACH(_mm_mul_ps, __m128, __m128, *)
FAASM_EACH(_mm_div_ps, __m128, __m128, /)
FAASM_EACH(_mm_and_ps, __m128, __faasm_i32, &)
FAASM_EACH(_mm_or_ps, __m128, __faasm_i32, |)
FAASM_EACH(_mm_xor_ps, __m128, __faasm_i32, ^)
FAASM_EACH(_mm_cmpeq_ps, __m128, __m128, ==)
FAASM_EACH(_mm_cmpneq_ps, __m128, __m128, !=)
FAASM_EACH(_mm_cmplt_ps, __m128, __m128, <)
FAASM_EACH(_mm_cmple_ps, __m128, __m128, <=)
FAASM_EACH(_mm_cmpgt_ps, __m128, __m128, >)
FAASM_EACH(_mm_cmpge_ps, __m128, __m128, >=)
FAASM_EXTREME(_mm_min_ps, __m128, <, pmin_f32x4)
FAASM_EXTREME(_mm_max_ps, __m128, >, pmax_f32x4)
FAASM_MAP(_mm_add_ss, __m128, 1, a[i] + b[i])
FAASM_MAP(_mm_sub_ss, __m128, 1, a[i] - b[i])
FAASM_MAP(_mm_mul_ss, __m128, 1, a[i] * b[i])
FAASM_MAP(_mm_div_ss, __m128, 1, a[i] / b[i])
FAASM_MAP(_mm_min_ss, __m128, 1, a[i] < b[i] ? a[i] : b[i])
FAASM_MAP(_mm_max_ss, __m128, 1, a[i] > b[i] ? a[i] : b[i])
FAASM_MAP(_mm_move_ss, __m128, 1, b[i])
FAASM_VECTOR __m128 _mm_andnot_ps(__m128 a, __m128 b) { return (__m128)(~(__faasm_i32)a & (__faasm_i32)b); }
FAASM_VECTOR __m128 _mm_sqrt_ps(__m128 a)
{
    FAASM_INSTRUCTION(sqrt_f32x4(a), return (__m128){sqrtf(a[0]), sqrtf(a[1]), sqrtf(a[2]), sqrtf(a[3])});
}
FAASM_VECTOR __m128 _mm_sqrt_ss(__m128 a) { return (__m128){sqrtf(a[0]), a[1], a[2], a[3]}; }
// Exact, where x86's are near.
FAASM_VECTOR __m128 _mm_rcp_ps(__m128 a) { return 1 / a; }
FAASM_VECTOR __m128 _mm_rsqrt_ps(__m128 a) { return 1 / _mm_sqrt_ps(a); }

FAASM_SIGNS(_mm_movemask_ps, __m128, __faasm_i32, 4, i32x4)
#define _mm_shuffle_ps(a, b, how)                                                                 \
    ((__m128)__builtin_shufflevector((__m128)(a), (__m128)(b), (how)&3, (how) >> 2 & 3,           \
                                     ((how) >> 4 & 3) + 4, ((how) >> 6 & 3) + 4))
FAASM_VECTOR __m128 _mm_unpacklo_ps(__m128 a, __m128 b) { return __builtin_shufflevector(a, b, 0, 4, 1, 5); }
FAASM_VECTOR __m128 _mm_unpackhi_ps(__m128 a, __m128 b) { return __builtin_shufflevector(a, b, 2, 6, 3, 7); }
FAASM_VECTOR __m128 _mm_movehl_ps(__m128 a, __m128 b) { return __builtin_shufflevector(a, b, 6, 7, 2, 3); }
FAASM_VECTOR __m128 _mm_movelh_ps(__m128 a, __m128 b) { return __builtin_shufflevector(a, b, 0, 1, 4, 5); }
#define _MM_TRANSPOSE4_PS(a, b, c, d)                                                             \
    do {                                                                                          \
        __m128 faasm_ab = _mm_unpacklo_ps(a, b), faasm_cd = _mm_unpacklo_ps(c, d);                \
        __m128 faasm_AB = _mm_unpackhi_ps(a, b), faasm_CD = _mm_unpackhi_ps(c, d);                \
        (a) = _mm_movelh_ps(faasm_ab, faasm_cd);                                                  \
        (b) = _mm_movehl_ps(faasm_cd, faasm_ab);                                                  \
        (c) = _mm_movelh_ps(faasm_AB, faasm_CD);                                                  \
        (d) = _mm_movehl_ps(faasm_CD, faasm_AB);                                                  \
    } while (0)

#endif
