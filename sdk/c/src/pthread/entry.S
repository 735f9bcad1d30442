// Where the host starts a thread: it has no stack and no thread-local data yet. The argument is its struct __pthread.
#include "../pointer_type.h"

#ifdef __wasm64__
#define LOAD i64.load
#define CONST i64.const
#define ADD i64.add
#define SUB i64.sub
#define WIDEN i64.extend_i32_u
#define STACK_BOTTOM 16
#else
#define LOAD i32.load
#define CONST i32.const
#define ADD i32.add
#define SUB i32.sub
#define WIDEN
#define STACK_BOTTOM 8
#endif

// The offsets of the other members.
#define STACK_TOP 0
#define LOCALS __SIZEOF_POINTER__

	.text
	.globaltype __stack_pointer, POINTER_TYPE
	.globaltype _faasm_stack_low, POINTER_TYPE
	.globaltype _faasm_stack_size, POINTER_TYPE
	.functype __wasm_init_tls (POINTER_TYPE) -> ()
	.functype __faasm_run_thread (POINTER_TYPE) -> ()

	.globl wasi_thread_start
	.export_name wasi_thread_start, wasi_thread_start
wasi_thread_start:
	.functype wasi_thread_start (i32, i32) -> ()
	.local POINTER_TYPE
	local.get 1
	WIDEN
	local.set 2

	// The bounds for the host's overflow checks (see start.c). A leaf function of the libc may use the 128 bytes below
	// the stack pointer, so the lowest valid pointer is that far above stack_bottom.
	local.get 2
	LOAD STACK_BOTTOM
	CONST 128
	ADD
	global.set _faasm_stack_low
	local.get 2
	LOAD STACK_TOP
	global.get _faasm_stack_low
	SUB
	global.set _faasm_stack_size

	local.get 2
	LOAD STACK_TOP
	global.set __stack_pointer
	local.get 2
	LOAD LOCALS
	call __wasm_init_tls
	local.get 2
	call __faasm_run_thread
	end_function
