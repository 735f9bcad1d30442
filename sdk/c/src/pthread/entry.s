# Where the host starts a thread: it has no stack and no thread-local data yet. The argument is its struct __pthread.
	.text
	.globaltype __stack_pointer, i32
	.globaltype _faasm_stack_low, i32
	.globaltype _faasm_stack_size, i32
	.functype __wasm_init_tls (i32) -> ()
	.functype __faasm_run_thread (i32) -> ()

	.globl wasi_thread_start
	.export_name wasi_thread_start, wasi_thread_start
wasi_thread_start:
	.functype wasi_thread_start (i32, i32) -> ()
	# The bounds for the host's overflow checks (see start.c). A leaf function of the libc may use the 128 bytes below
	# the stack pointer, so the lowest valid pointer is that far above stack_bottom.
	local.get 1
	i32.load 8
	i32.const 128
	i32.add
	global.set _faasm_stack_low
	local.get 1
	i32.load 0
	global.get _faasm_stack_low
	i32.sub
	global.set _faasm_stack_size

	local.get 1
	i32.load 0
	global.set __stack_pointer
	local.get 1
	i32.load 4
	call __wasm_init_tls
	local.get 1
	call __faasm_run_thread
	end_function
