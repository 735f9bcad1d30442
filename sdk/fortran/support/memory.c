// Memory for automatic arrays and temporaries.
#include <stdint.h>
#include <stdlib.h>

#include "support.h"

void *_FortranFaasmAllocate(uint64_t size)
{
    void *memory = size > SIZE_MAX ? NULL : malloc(size > 0 ? size : 1);
    if (memory == NULL)
        fail("out of memory for a local array or a temporary");
    return memory;
}

// The function that a program's own interface to malloc calls, if flang needs that name too.
void *_FortranFaasmMalloc(size_t size) { return malloc(size); }

_Noreturn void _FortranFaasmStackOverflow(void) { fail("a local variable or a temporary is too large for the stack"); }
