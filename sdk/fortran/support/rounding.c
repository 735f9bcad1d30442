// The floating-point modes of the IEEE modules. WebAssembly always rounds to the nearest number.
#include "support.h"

enum { TO_NEAREST = 1 };

void _FortranFaasmSetRounding(int mode)
{
    if (mode != TO_NEAREST)
        fail("ieee_set_rounding_mode: WebAssembly supports only ieee_nearest");
}

// There is only one set of modes, so there is nothing to save or restore.
__attribute__((weak)) int fegetmode(__attribute__((unused)) void *modes) { return 0; }
__attribute__((weak)) int fesetmode(__attribute__((unused)) const void *modes) { return 0; }
