// The reference to an object. faasm/objects.h has the functions that use it.
#ifndef FAASM_OBJECT_REF_H
#define FAASM_OBJECT_REF_H

#include <stdint.h>

// Plain data: copy it into an input, an output or a value, and compare it with memcmp. The HTTP API
// writes the same bytes in hexadecimal.
typedef struct faasm_object {
    uint8_t bytes[40];
} faasm_object;

#endif
