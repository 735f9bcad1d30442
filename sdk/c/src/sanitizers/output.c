// Writes reports to stderr, without the program's streams or its heap, which may be corrupted.
#include <stdarg.h>
#include <stdio.h>
#include <wasi/api.h>

#include "common.h"

#define MAX_LINE_BYTES 2048

static Lock report_lock;
static char buffer[16 * MAX_LINE_BYTES];
static size_t used;

static void flush(void)
{
    size_t done = 0;
    while (done < used) {
        const __wasi_ciovec_t rest = {(const uint8_t *)buffer + done, used - done};
        size_t written;
        if (__wasi_fd_write(2, &rest, 1, &written) != 0 || written == 0)
            break;
        done += written;
    }
    used = 0;
}

void faasm_sanitizer_begin_report(void) { lock(&report_lock); }

void faasm_sanitizer_end_report(void)
{
    flush();
    unlock(&report_lock);
}

void faasm_sanitizer_print(const char *format, ...)
{
    if (sizeof buffer - used < MAX_LINE_BYTES)
        flush();
    va_list arguments;
    va_start(arguments, format);
    const int length = vsnprintf(buffer + used, MAX_LINE_BYTES, format, arguments);
    va_end(arguments);
    if (length > 0)
        used += length < MAX_LINE_BYTES ? (size_t)length : MAX_LINE_BYTES - 1;
}

// The lock stays held, so that no other thread begins a second report.
void faasm_sanitizer_die(int exit_code, bool aborts)
{
    flush();
    if (aborts)
        __builtin_trap();
    __wasi_proc_exit((__wasi_exitcode_t)exit_code);
}
