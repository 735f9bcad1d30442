// Makes errno a function call, which works whether or not the libc's variable is thread-local.
#include <__errno.h>

#undef errno
int *__errno_location(void);
#define errno (*__errno_location())
