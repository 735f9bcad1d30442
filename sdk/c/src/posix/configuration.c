// sysconf and the page size, in agreement with limits.h and unistd.h.
#define _GNU_SOURCE
#include <limits.h>
#include <unistd.h>

#include "errors.h"

#define WASM_PAGE_SIZE 65536
// The pages of a 32-bit address space.
#define TOTAL_PAGES ((long)((1ull << 32) / PAGESIZE))
// The result for an option that is not supported, and for a limit that is not fixed.
#define NONE (-1)

int getpagesize(void) { return PAGESIZE; }

#define CONSTANT(name)                                                                            \
    case _SC_##name:                                                                              \
        return name
#define OPTION(name)                                                                              \
    case _SC_##name:                                                                              \
        return _POSIX_##name

long faasm_sysconf(int name)
{
    switch (name) {
        CONSTANT(PAGESIZE);
        CONSTANT(LINE_MAX);
        CONSTANT(LOGIN_NAME_MAX);
        CONSTANT(HOST_NAME_MAX);
        CONSTANT(MQ_PRIO_MAX);
        CONSTANT(SEM_VALUE_MAX);
        CONSTANT(DELAYTIMER_MAX);
        CONSTANT(AIO_PRIO_DELTA_MAX);
        CONSTANT(RTSIG_MAX);
        CONSTANT(BC_BASE_MAX);
        CONSTANT(BC_DIM_MAX);
        CONSTANT(BC_SCALE_MAX);
        CONSTANT(BC_STRING_MAX);
        CONSTANT(EXPR_NEST_MAX);
        OPTION(ASYNCHRONOUS_IO);
        OPTION(BARRIERS);
        OPTION(CLOCK_SELECTION);
        OPTION(CPUTIME);
        OPTION(MAPPED_FILES);
        OPTION(MESSAGE_PASSING);
        OPTION(READER_WRITER_LOCKS);
        OPTION(REALTIME_SIGNALS);
        OPTION(SAVED_IDS);
        OPTION(SEMAPHORES);
        OPTION(SHARED_MEMORY_OBJECTS);
        OPTION(SPIN_LOCKS);
        OPTION(SYNCHRONIZED_IO);
        OPTION(THREADS);
        OPTION(THREAD_ATTR_STACKADDR);
        OPTION(THREAD_ATTR_STACKSIZE);
        OPTION(THREAD_CPUTIME);
        OPTION(THREAD_PROCESS_SHARED);
        OPTION(THREAD_SAFE_FUNCTIONS);
        OPTION(TIMEOUTS);
        OPTION(TIMERS);
    case _SC_THREAD_STACK_MIN:
        return PTHREAD_STACK_MIN;
    case _SC_THREAD_KEYS_MAX:
        return PTHREAD_KEYS_MAX;
    case _SC_THREAD_DESTRUCTOR_ITERATIONS:
        return PTHREAD_DESTRUCTOR_ITERATIONS;
    case _SC_PHYS_PAGES:
        return TOTAL_PAGES;
    case _SC_AVPHYS_PAGES:
        return TOTAL_PAGES - (long)__builtin_wasm_memory_size(0) * (WASM_PAGE_SIZE / PAGESIZE);
    case _SC_OPEN_MAX:
        return getdtablesize();
    case _SC_SIGQUEUE_MAX:
        return 1024;
    case _SC_STREAM_MAX:
        return 16;
    case _SC_GETPW_R_SIZE_MAX:
    case _SC_GETGR_R_SIZE_MAX:
        return 1024;
    // 0 means unknown.
    case _SC_LEVEL1_ICACHE_SIZE ... _SC_LEVEL4_CACHE_LINESIZE:
        return 0;
    case _SC_AIO_MAX:
    case _SC_AIO_LISTIO_MAX:
    case _SC_MQ_OPEN_MAX:
    case _SC_SEM_NSEMS_MAX:
    case _SC_THREAD_THREADS_MAX:
    case _SC_JOB_CONTROL:
    case _SC_MEMLOCK:
    case _SC_MEMLOCK_RANGE:
    case _SC_MEMORY_PROTECTION:
    case _SC_PRIORITY_SCHEDULING:
    case _SC_THREAD_PRIORITY_SCHEDULING:
    case _SC_RAW_SOCKETS:
    case _SC_SHELL:
    case _SC_SPAWN:
        return NONE;
    default:
        return name < 0 ? fail_with(EINVAL) : (sysconf)(name);
    }
}
