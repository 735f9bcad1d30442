// Clears the redzones of a thread that exits or is cancelled, because another thread will reuse its stack.
#include "address.h"

INTERCEPTOR(void, pthread_exit, void *result)
{
    __asan_handle_no_return();
    __real_pthread_exit(result);
}
