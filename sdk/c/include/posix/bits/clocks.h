// The clocks of time.h.
#ifndef FAASM_POSIX_BITS_CLOCKS_H
#define FAASM_POSIX_BITS_CLOCKS_H

extern const struct __clockid faasm_processor_clock, faasm_thread_clock;
#undef CLOCK_PROCESS_CPUTIME_ID
#undef CLOCK_THREAD_CPUTIME_ID
#define CLOCK_PROCESS_CPUTIME_ID (&faasm_processor_clock)
#define CLOCK_THREAD_CPUTIME_ID (&faasm_thread_clock)
#define CLOCK_MONOTONIC_RAW CLOCK_MONOTONIC
#define CLOCK_MONOTONIC_COARSE CLOCK_MONOTONIC
#define CLOCK_BOOTTIME CLOCK_MONOTONIC
#define CLOCK_REALTIME_COARSE CLOCK_REALTIME

#ifdef _GNU_SOURCE
#define __NEED_locale_t
#include <bits/alltypes.h>

#ifdef __cplusplus
extern "C" {
#endif

char *strptime_l(const char *__restrict input, const char *__restrict format, struct tm *__restrict time,
                 locale_t locale);

#ifdef __cplusplus
}
#endif
#endif

#endif
