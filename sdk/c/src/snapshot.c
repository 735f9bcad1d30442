// The entry points for snapshots, which divide the work of _start: _faasm_initialize runs once, before the host saves
// the memory, and each call then runs _faasm_restore and _faasm_main.
#include "snapshot.h"

#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <wasi/api.h>

#include "conversions/stream.h"

#pragma weak faasm_prepare_arc4random
#pragma weak faasm_prepare_directory
#pragma weak faasm_prepare_fork
#pragma weak faasm_prepare_openmp
#pragma weak faasm_prepare_request
#pragma weak faasm_prepare_response
#pragma weak faasm_prepare_signals
#pragma weak faasm_prepare_spinning
#pragma weak faasm_prepare_timers
#pragma weak faasm_prepare_waits
#pragma weak faasm_restore_directory
#pragma weak faasm_restore_fork
#pragma weak faasm_restore_limits
#pragma weak faasm_restore_openmp
#pragma weak faasm_restore_program_name
#pragma weak faasm_restore_stacks
#pragma weak faasm_restore_zone
#pragma weak faasm_run_restore_hooks

#define WEAK __attribute__((weak))

// Bits of a stream's flags.
enum { AT_END = 16, HAS_ERROR = 32 };

void _faasm_initialize(void);
void _faasm_restore(void);
void _faasm_main(void);

void __wasm_call_ctors(void);
// Each of the following exists only in some toolchains, or only if the program uses it.
WEAK void __wasm_call_dtors(void);
WEAK void __wasi_init_tp(void);
WEAK int __main_void(void);
// With Debian's libc, uncaught.cpp wraps this name instead of __main_void.
WEAK int __wrap___original_main(void);
WEAK extern uintptr_t __stack_chk_guard;
WEAK extern struct Stream *const __stdin_used, *const __stdout_used, *const __stderr_used;
// std::cin, and std::ios_base::clear.
WEAK extern const ptrdiff_t *cxx_input __asm__("_ZNSt3__23cinE");
WEAK void clear_cxx_stream(void *stream, unsigned state) __asm__("_ZNSt3__28ios_base5clearEj");

static bool is_taking_snapshot;

int faasm_is_taking_snapshot(void) { return is_taking_snapshot; }

static void flush(struct Stream *const *stream)
{
    if (stream != NULL && *stream != NULL)
        fflush((FILE *)*stream);
}

void faasm_reject_snapshot(const char *what)
{
    static const char prefix[] = "cannot take a snapshot: the initialization left ";
    const __wasi_ciovec_t parts[] = {
        {(const uint8_t *)prefix, sizeof prefix - 1}, {(const uint8_t *)what, strlen(what)}, {(const uint8_t *)"\n", 1}};
    size_t written;
    (void)!__wasi_fd_write(2, parts, 3, &written);
    _Exit(EXIT_FAILURE);
}

void faasm_reset_input(void)
{
    if (&__stdin_used != NULL && __stdin_used != NULL) {
        __stdin_used->flags &= ~(unsigned)(AT_END | HAS_ERROR);
        __stdin_used->read_position = __stdin_used->read_end = NULL;
    }
    // The object starts with the address of its virtual table, which holds the offset of the virtual base class.
    if (&cxx_input != NULL && cxx_input != NULL && clear_cxx_stream != NULL)
        clear_cxx_stream((char *)&cxx_input + cxx_input[-3], 0);
}

void _faasm_initialize(void)
{
    is_taking_snapshot = true;
    CALL_IF_LINKED(__wasi_init_tp);
    __wasm_call_ctors();

    // These may run the program's code, in fork and signal handlers and in the destructors of thread-local variables.
    CALL_IF_LINKED(faasm_prepare_openmp);
    CALL_IF_LINKED(faasm_prepare_fork);
    CALL_IF_LINKED(faasm_prepare_signals);
    flush(&__stdout_used);
    flush(&__stderr_used);

    CALL_IF_LINKED(faasm_prepare_timers);
    CALL_IF_LINKED(faasm_prepare_response);
    CALL_IF_LINKED(faasm_prepare_request);
    CALL_IF_LINKED(faasm_prepare_directory);
    CALL_IF_LINKED(faasm_prepare_arc4random);
    CALL_IF_LINKED(faasm_prepare_spinning);
    CALL_IF_LINKED(faasm_prepare_waits);
    faasm_prepare_environment();
    // The initialization has no input, so any attempt to read has left stdin at its end.
    faasm_reset_input();
    is_taking_snapshot = false;
}

// No function with a stack protector may be running, so this file must be compiled without one.
void _faasm_restore(void)
{
    if (&__stack_chk_guard != NULL && __wasi_random_get((uint8_t *)&__stack_chk_guard, sizeof __stack_chk_guard) != 0)
        __builtin_trap();
    faasm_restore_environment();
    CALL_IF_LINKED(faasm_restore_limits);
    CALL_IF_LINKED(faasm_restore_stacks);
    CALL_IF_LINKED(faasm_restore_directory);
    CALL_IF_LINKED(faasm_restore_program_name);
    CALL_IF_LINKED(faasm_restore_zone);
    CALL_IF_LINKED(faasm_restore_openmp);
    CALL_IF_LINKED(faasm_restore_fork);
    CALL_IF_LINKED(faasm_run_restore_hooks);
}

void _faasm_main(void)
{
    // A module without main traps here.
    const int code = __wrap___original_main != NULL ? __wrap___original_main() : __main_void();
    CALL_IF_LINKED(__wasm_call_dtors);
    if (code != 0)
        __wasi_proc_exit((__wasi_exitcode_t)code);
}
