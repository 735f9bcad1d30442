// The end of a program with threads: the thread-local objects of the one that ends it go before the static ones.
#include <stdlib.h>

// Each is linked only if it has something to do.
weak void __faasm_destroy_thread_locals(void);
weak void __funcs_on_exit(void);
weak void __stdio_exit(void);

void __wasm_call_dtors(void)
{
    if (__faasm_destroy_thread_locals != NULL)
        __faasm_destroy_thread_locals();
    if (__funcs_on_exit != NULL)
        __funcs_on_exit();
    if (__stdio_exit != NULL)
        __stdio_exit();
}

_Noreturn void exit(int code)
{
    __wasm_call_dtors();
    _Exit(code);
}
