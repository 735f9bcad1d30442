// Clears the redzones of the frames that longjmp leaves, also if its caller is not instrumented.
#include "address.h"

INTERCEPTOR(void, __wasm_longjmp, void *buffer, int value)
{
    __asan_handle_no_return();
    __real___wasm_longjmp(buffer, value);
}
