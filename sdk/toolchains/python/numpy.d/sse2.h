// Enables numpy's SSE2 loops, and defines the intrinsics that they need beyond those of the SDK.
#pragma once

#include <emmintrin.h>
#include <wasm_simd128.h>

#define NPY_HAVE_SSE2 1

#define WASM_CALL(operation, a, ...) ((__m128i)wasm_##operation((v128_t)(a), __VA_ARGS__))
#define WASM_BINARY(operation, a, b) WASM_CALL(operation, a, (v128_t)(b))

#define _mm_setr_epi8(...) ((__m128i)wasm_i8x16_make(__VA_ARGS__))
#define _mm_setr_epi16(...) ((__m128i)wasm_i16x8_make(__VA_ARGS__))
#define _mm_extract_epi16(a, lane) wasm_u16x8_extract_lane((v128_t)(a), lane)
#define _mm_insert_epi16(a, value, lane) WASM_CALL(i16x8_replace_lane, a, lane, value)

#define _mm_loadl_epi64(from) ((__m128i)wasm_v128_load64_zero(from))
#define _mm_loadl_pd(a, from) ((__m128d)wasm_v128_load64_lane(from, (v128_t)(a), 0))
#define _mm_loadh_pd(a, from) ((__m128d)wasm_v128_load64_lane(from, (v128_t)(a), 1))
#define _mm_storel_epi64(to, a) wasm_v128_store64_lane(to, (v128_t)(a), 0)
#define _mm_storel_pd _mm_storel_epi64
#define _mm_storeh_pd(to, a) wasm_v128_store64_lane(to, (v128_t)(a), 1)
#define _mm_stream_si128 _mm_store_si128

#define _mm_max_epi16(a, b) WASM_BINARY(i16x8_max, a, b)
#define _mm_min_epi16(a, b) WASM_BINARY(i16x8_min, a, b)
#define _mm_max_epu8(a, b) WASM_BINARY(u8x16_max, a, b)
#define _mm_min_epu8(a, b) WASM_BINARY(u8x16_min, a, b)
#define _mm_subs_epu16(a, b) WASM_BINARY(u16x8_sub_sat, a, b)
#define _mm_packs_epi16(a, b) WASM_BINARY(i8x16_narrow_i16x8, a, b)
#define _mm_packs_epi32(a, b) WASM_BINARY(i16x8_narrow_i32x4, a, b)

#define _mm_cmpneq_pd(a, b) ((__m128d)((a) != (b)))
#define _mm_cmpord_ps(a, b) ((__m128)(((a) == (a)) & ((b) == (b))))
#define _mm_cmpord_pd(a, b) ((__m128d)(((a) == (a)) & ((b) == (b))))
#define _mm_cmpunord_pd(a, b) ((__m128d)(((a) != (a)) | ((b) != (b))))

// Shuffles the 16-bit lanes from `base` to `base + 3`.
#define SHUFFLED_LANES(base, order) \
    base + ((order) & 3), base + ((order) >> 2 & 3), base + ((order) >> 4 & 3), base + ((order) >> 6 & 3)
#define _mm_shufflelo_epi16(a, order) \
    ((__m128i)__builtin_shufflevector((__i16x8)(a), (__i16x8){0}, SHUFFLED_LANES(0, order), 4, 5, 6, 7))
#define _mm_shufflehi_epi16(a, order) \
    ((__m128i)__builtin_shufflevector((__i16x8)(a), (__i16x8){0}, 0, 1, 2, 3, SHUFFLED_LANES(4, order)))
#define _mm_srli_si128(a, bytes) ((__m128i)((unsigned __int128)(a) >> 8 * (bytes)))
#define _MM_SHUFFLE2(high, low) ((high) << 1 | (low))

// numpy's headers mention these, but the enabled loops do not. Using one would be a compile-time error.
#define UNUSED_INTRINSIC __attribute__((error("this intrinsic is not implemented"))) __m128i
UNUSED_INTRINSIC _mm_cvtpd_epi32(__m128d);
UNUSED_INTRINSIC _mm_mulhi_epi16(__m128i, __m128i);
UNUSED_INTRINSIC _mm_mulhi_epu16(__m128i, __m128i);
UNUSED_INTRINSIC _mm_sad_epu8(__m128i, __m128i);
UNUSED_INTRINSIC _mm_sra_epi16(__m128i, __m128i);
UNUSED_INTRINSIC _mm_sra_epi32(__m128i, __m128i);
UNUSED_INTRINSIC _mm_srl_epi16(__m128i, __m128i);
UNUSED_INTRINSIC _mm_srl_epi32(__m128i, __m128i);
UNUSED_INTRINSIC _mm_srl_epi64(__m128i, __m128i);
