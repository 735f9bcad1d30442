// The product of 128-bit integers, for the libraries that were compiled without wide arithmetic.
#include "wide.h"

// Otherwise the multiplication below would be a call of this function.
#ifdef __wasm_wide_arithmetic__
REPLACEMENT uint128 __multi3(uint128 left, uint128 right) { return left * right; }
#endif
