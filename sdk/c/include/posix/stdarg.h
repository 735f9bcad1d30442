// On Linux, a function may read a variable argument that was not passed, as wrappers of open often do. Here, a call
// without any such argument passes a null list, so that read would trap. It reads the list itself instead.
//
// Clang's header is included several times, for different parts.
#include_next <stdarg.h>

#if defined(va_start) && !defined(__FAASM_VA_REPAIR)
#define __FAASM_VA_REPAIR(list) ((void)((list) = (list) ? (list) : (__builtin_va_list)&(list)))
#undef va_start
#if defined(__STDC_VERSION__) && __STDC_VERSION__ >= 202311L
#define va_start(list, ...) (__builtin_va_start(list, 0), __FAASM_VA_REPAIR(list))
#else
#define va_start(list, last) (__builtin_va_start(list, last), __FAASM_VA_REPAIR(list))
#endif
#endif
