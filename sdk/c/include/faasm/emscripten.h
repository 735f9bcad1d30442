// For Faasm functions that were also built with Emscripten: its API as far as it applies outside a
// browser, together with Faasm's.
#ifndef FAASM_FAASM_EMSCRIPTEN_H
#define FAASM_FAASM_EMSCRIPTEN_H

#include "../posix/emscripten.h"
#include "faasm/core.h"

#endif
