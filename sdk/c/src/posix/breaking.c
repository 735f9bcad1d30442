// brk and sbrk, in a range of their own: what malloc and mmap take is never in the way. unistd.h gives the
// program's sbrk another name, since malloc uses that of the libc.
#include <errno.h>
#include <stdint.h>
#include <unistd.h>

#include "../imports.h"
#include "../locked.h"

LOCK(the_break);

int brk(void *at)
{
    LOCKED(the_break);
    if (at != NULL && host_memory_break(at) >= 0)
        return 0;
    errno = ENOMEM;
    return -1;
}

void *sbrk(intptr_t by)
{
    LOCKED(the_break);
    const int64_t now = host_memory_break(NULL);
    if (now >= 0 && by == 0)
        return (void *)(uintptr_t)now;
    if (now < 0 || now + by <= 0 || now + by > UINT32_MAX || brk((void *)(uintptr_t)(now + by)) != 0) {
        errno = ENOMEM;
        return (void *)-1;
    }
    return (void *)(uintptr_t)now;
}
