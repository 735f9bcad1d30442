// The part of the sanitizers' common interface that the SDK implements.
#ifndef FAASM_SANITIZER_COMMON_INTERFACE_DEFS_H
#define FAASM_SANITIZER_COMMON_INTERFACE_DEFS_H

#include <stddef.h>

#ifdef __cplusplus
extern "C" {
#endif

void __sanitizer_print_stack_trace(void);

#ifdef __cplusplus
}
#endif

#endif
