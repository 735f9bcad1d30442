#include "shared.h"

#include "../pthread/attributes.c"

size_t __faasm_default_stack(void)
{
    const size_t first = (size_t)(__faasm_self->stack_top - __faasm_self->stack_bottom);
    return __faasm_chosen_stack_size != 0 ? __faasm_chosen_stack_size : first != 0 ? first : 8 << 20;
}
