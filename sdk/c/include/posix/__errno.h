// As with glibc, errno is reached through a function. An object that was compiled with thread-local storage then also
// works with a libc in which errno is an ordinary variable, whichever linker combines them.
#ifndef __wasm_atomics__
#include_next <__errno.h>
#elif !defined(errno)

#ifdef __cplusplus
extern "C"
#endif
__attribute__((const, nothrow)) int *__errno_location(void);

#define errno (*__errno_location())

#endif
