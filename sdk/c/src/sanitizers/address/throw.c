// Clears the redzones of the frames that an exception leaves, also if the C++ library throws it.
#include "address.h"

INTERCEPTOR(int, _Unwind_RaiseException, void *exception)
{
    __asan_handle_no_return();
    return __real__Unwind_RaiseException(exception);
}
