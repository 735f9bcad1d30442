// The arguments that flang passes to the runtime's intrinsic procedures.
#ifndef FAASM_FORTRAN_ARGUMENTS_H
#define FAASM_FORTRAN_ARGUMENTS_H

#include <ISO_Fortran_binding.h>
#include <stdbool.h>
#include <string.h>

static inline bool is_present(const CFI_cdesc_t *argument) { return argument != NULL && argument->base_addr != NULL; }

// Assigns to an optional integer of any kind.
static inline void store_integer(const CFI_cdesc_t *argument, __int128 value)
{
    if (is_present(argument))
        memcpy(argument->base_addr, &value, argument->elem_len);
}

#endif
