// LAPACK's timers, which return the CPU time in seconds. A program may define one of them itself.
#include <time.h>

__attribute__((weak)) double dsecnd_(void) { return (double)clock() / CLOCKS_PER_SEC; }
__attribute__((weak)) float second_(void) { return (double)clock() / CLOCKS_PER_SEC; }
