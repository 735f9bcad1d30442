// The clocks of time.h, with the values of Linux.
#ifndef FAASM_POSIX_BITS_CLOCKS_H
#define FAASM_POSIX_BITS_CLOCKS_H

#undef CLOCK_REALTIME
#undef CLOCK_MONOTONIC
#undef CLOCK_PROCESS_CPUTIME_ID
#undef CLOCK_THREAD_CPUTIME_ID
#define CLOCK_REALTIME 0
#define CLOCK_MONOTONIC 1
#define CLOCK_PROCESS_CPUTIME_ID 2
#define CLOCK_THREAD_CPUTIME_ID 3
#define CLOCK_MONOTONIC_RAW 4
#define CLOCK_REALTIME_COARSE 5
#define CLOCK_MONOTONIC_COARSE 6
#define CLOCK_BOOTTIME 7
#define CLOCK_TAI 11

#undef CLOCKS_PER_SEC
#define CLOCKS_PER_SEC ((clock_t)1000000)

#ifdef __cplusplus
extern "C" {
#endif

// The libc's function counts nanoseconds.
clock_t clock(void) __asm__("faasm_clock");

#ifdef _GNU_SOURCE
char *strptime_l(const char *__restrict input, const char *__restrict format, struct tm *__restrict time,
                 locale_t locale);
#endif

#ifdef __cplusplus
}
#endif

#endif
