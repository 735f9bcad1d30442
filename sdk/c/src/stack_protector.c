// The runtime of -fstack-protector, which Debian's libc lacks although its compiler runtime library needs it.
#include <stdint.h>
#include <stdlib.h>
#include <unistd.h>

uintptr_t __stack_chk_guard;

__attribute__((constructor(0))) static void choose_guard(void)
{
    if (getentropy(&__stack_chk_guard, sizeof __stack_chk_guard) != 0)
        abort();
}

void __stack_chk_fail(void);

void __stack_chk_fail(void)
{
    static const char message[] = "*** stack smashing detected ***: terminated\n";
    (void)!write(STDERR_FILENO, message, sizeof message - 1);
    abort();
}
