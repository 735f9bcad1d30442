// Computes 128-bit products, in multiple-precision multiplication and in a hash function.
#include "kernel.h"

enum { LIMBS = 16 };
typedef unsigned __int128 uint128;

static void multiply(const uint64_t *a, const uint64_t *b, uint64_t *product) {
    for (int i = 0; i < LIMBS; i++) product[i] = 0;
    for (int i = 0; i < LIMBS; i++) {
        uint64_t carry = 0;
        for (int j = 0; j < LIMBS; j++) {
            uint128 sum = (uint128)a[i] * b[j] + product[i + j] + carry;
            product[i + j] = (uint64_t)sum;
            carry = (uint64_t)(sum >> 64);
        }
        product[i + LIMBS] = carry;
    }
}

int main(int argc, char **argv) {
    int rounds = repetitions(argc, argv, 300000);
    uint64_t a[LIMBS], b[LIMBS], product[2 * LIMBS], checksum = 0;
    for (int i = 0; i < LIMBS; i++) {
        a[i] = mix(1, random_u32());
        b[i] = mix(2, random_u32());
    }
    start_timer();
    for (int round = 0; round < rounds; round++) {
        multiply(a, b, product);
        for (int i = 0; i < LIMBS; i++) {
            uint128 hash = (uint128)(product[i] | 1) * (product[i + LIMBS] | 1);
            a[i] = (uint64_t)hash ^ (uint64_t)(hash >> 64);
        }
        checksum = mix(checksum, a[round % LIMBS]);
    }
    return report(checksum);
}
