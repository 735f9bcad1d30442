// HMAC-SHA256 (RFC 2104, FIPS 180-4), with which most services sign their webhooks. faasm.h includes
// this file.
#ifndef FAASM_FAASM_HMAC_H
#define FAASM_FAASM_HMAC_H

#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

// The size of a MAC in bytes.
#define FAASM_HMAC_SHA256_SIZE 32

// Computes the MAC of `data`.
void faasm_hmac_sha256(const void *key, size_t key_len, const void *data, size_t len,
                       uint8_t mac[FAASM_HMAC_SHA256_SIZE]);

// Returns 1 if `hex` is the MAC of `data` as 64 hexadecimal digits in either case, and 0 if it is
// anything else or NULL. The time that it takes does not depend on how many digits are correct.
int faasm_hmac_sha256_matches(const void *key, size_t key_len, const void *data, size_t len,
                              const char *hex);

#ifdef __cplusplus
}
#endif

#endif
