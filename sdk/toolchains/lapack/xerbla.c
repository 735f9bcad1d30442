// Reports an invalid argument. As in OpenBLAS, the routine then returns, and a program may define its own handler.
#include <stdio.h>

void xerbla_(const char *routine, const int *argument, int length)
{
    fprintf(stderr, " ** On entry to %.*s parameter number %2d had an illegal value\n", length, routine, *argument);
}
