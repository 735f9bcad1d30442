# Where the host starts a thread: it has no stack and no thread-local data yet. The argument is its struct __pthread.
	.text
	.globaltype __stack_pointer, i32
	.functype __wasm_init_tls (i32) -> ()
	.functype __faasm_run_thread (i32) -> ()

	.globl wasi_thread_start
	.export_name wasi_thread_start, wasi_thread_start
wasi_thread_start:
	.functype wasi_thread_start (i32, i32) -> ()
	local.get 1
	i32.load 0
	global.set __stack_pointer
	local.get 1
	i32.load 4
	call __wasm_init_tls
	local.get 1
	call __faasm_run_thread
	end_function
