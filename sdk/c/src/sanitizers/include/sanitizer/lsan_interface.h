// Programs that are built with AddressSanitizer use these to suppress leaks, which are not detected here.
#ifndef FAASM_SANITIZER_LSAN_INTERFACE_H
#define FAASM_SANITIZER_LSAN_INTERFACE_H

#include "common_interface_defs.h"

#ifdef __cplusplus
extern "C" {
#endif

void __lsan_disable(void);
void __lsan_enable(void);
void __lsan_ignore_object(const void *object);

#ifdef __cplusplus
}
#endif

#endif
