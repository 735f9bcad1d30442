// How long the program itself has run, without its waits.
#include <time.h>
#include <wasi/api.h>

struct __clockid {
    __wasi_clockid_t id;
};

const struct __clockid faasm_processor_clock = {__WASI_CLOCKID_PROCESS_CPUTIME_ID};
#ifdef __wasm_atomics__
const struct __clockid faasm_thread_clock = {__WASI_CLOCKID_THREAD_CPUTIME_ID};
#else
const struct __clockid faasm_thread_clock = {__WASI_CLOCKID_PROCESS_CPUTIME_ID};
#endif

clock_t __clock(void);

clock_t __clock(void)
{
    __wasi_timestamp_t ran;
    if (__wasi_clock_time_get(__WASI_CLOCKID_PROCESS_CPUTIME_ID, 0, &ran) != 0)
        return (clock_t)-1;
    return (clock_t)(ran / (1000000000 / CLOCKS_PER_SEC));
}

clock_t clock(void) { return __clock(); }
