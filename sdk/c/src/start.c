// Linked into every module: what has to happen before anything else of the program runs.
#include <stdlib.h>

#include "pointer_type.h"
#include "snapshot.h"

#pragma weak faasm_run_restore_hooks

#if defined(__wasm_atomics__) && !defined(FAASM_OWN_THREADS)
void __wasi_init_tp(void);

// A wasi-sdk sets up the first thread in _start, which a call that is chained by a pointer does not pass.
__attribute__((constructor(0))) static void begin_thread(void) { __wasi_init_tp(); }
#endif

#if !defined(__wasm_atomics__) || defined(FAASM_OWN_THREADS)
// The bounds of the current thread's stack. If a module exports these globals, the host initializes them for the main
// thread and checks the stack pointer against them. A wasi-sdk's threads would not set them.
__asm__(".globaltype _faasm_stack_low, " POINTER_TYPE_NAME "\n"
        ".globl _faasm_stack_low\n"
        "_faasm_stack_low:\n"
        ".globaltype _faasm_stack_size, " POINTER_TYPE_NAME "\n"
        ".globl _faasm_stack_size\n"
        "_faasm_stack_size:\n");
#endif

// Makes the libc claim its first heap now. Some libcs take all memory up to its present end as
// heap at the first malloc, and would hand out what the host mapped there before. Before this
// constructor the host has mapped nothing. The pointer is volatile, since the compiler removes a
// malloc whose result is only freed. Priorities below 101 are the libc's and the SDK's own.
__attribute__((constructor(1))) static void claim_heap(void)
{
    void *volatile first = malloc(1);
    free(first);
}

// Says that the constructors below run the zygote: else the host does, before a chained function.
const char _faasm_runs_zygote = 1;

extern int _faasm_zygote(void) __attribute__((weak));

// The last of all constructors, since this file is linked behind the program's. What is not 0 is
// the result of the call.
__attribute__((constructor(65535))) static void run_zygote(void)
{
    const int code = _faasm_zygote == NULL ? 0 : _faasm_zygote();
    if (code != 0)
        exit(code);
    // This reference also links the entry points in snapshot.c.
    if (!faasm_is_taking_snapshot() && faasm_run_restore_hooks != NULL)
        faasm_run_restore_hooks();
}
