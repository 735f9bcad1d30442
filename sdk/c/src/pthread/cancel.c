// pthread_cancel. Only programs that call it have this file.
#include "thread.h"

WEAK int pthread_cancel(pthread_t thread)
{
    thread->is_cancelled = 1;
    if (thread != __faasm_self)
        __faasm_interrupt(thread);
    else if (thread->cancel_type == PTHREAD_CANCEL_ASYNCHRONOUS)
        pthread_testcancel();
    return 0;
}
