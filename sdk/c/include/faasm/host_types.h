// The addresses and lengths in the structures that the host reads. They have 32 bits with both ABIs.
#ifndef FAASM_HOST_TYPES_H
#define FAASM_HOST_TYPES_H

#include <stddef.h>
#include <stdint.h>

// A length that does not fit becomes the largest one, which the host rejects.
static __inline__ uint32_t __faasm_length(size_t length)
{
    return length == (uint32_t)length ? (uint32_t)length : ~(uint32_t)0;
}

static __inline__ uint32_t __faasm_address(const void *pointer) { return __faasm_length((uintptr_t)pointer); }

#endif
