// For Faasm functions that were also built with Emscripten: its API as far as it applies outside a
// browser, together with Faasm's.
#ifndef FAASM_FAASM_EMSCRIPTEN_H
#define FAASM_FAASM_EMSCRIPTEN_H

#include "../posix/emscripten.h"
#include "faasm/core.h"

#ifdef __cplusplus
extern "C" {
#endif

// The name of sprintf for formats without floating-point conversions.
int siprintf(char* buffer, const char* format, ...) __attribute__((format(printf, 2, 3)));

#ifdef __cplusplus
}
#endif

#endif
