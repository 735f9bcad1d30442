// The tags of what WebAssembly throws: C++ exceptions, and longjmp. Newer compilers define them
// nowhere.
#include "pointer_type.h"

__asm__(".globl __cpp_exception\n"
        ".tagtype __cpp_exception " POINTER_TYPE_NAME "\n"
        "__cpp_exception:\n"
        ".globl __c_longjmp\n"
        ".tagtype __c_longjmp " POINTER_TYPE_NAME "\n"
        "__c_longjmp:\n");
