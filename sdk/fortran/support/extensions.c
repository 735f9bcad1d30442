// The extensions of GNU Fortran as external procedures. The build compiles each function separately.
// The node passes zero for an argument that a call omits, so optional arguments are null pointers.
#include <errno.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <time.h>
#include <unistd.h>

#include "support.h"

// The runtime library implements these, with lengths of 64 bits.
void _FortranAExtension_flush(const int *unit);
void _FortranAExtension_fdate(char *text, int64_t length);
int _FortranAExtension_iargc(void);
void _FortranAExtension_getarg(const int *number, char *text, int64_t length);
void _FortranAExtension_getlog(char *text, int64_t length);
int _FortranAExtension_fnum(const int *unit);
void _FortranAExtension_srand(const int *seed);
int _FortranAIrand(const int *flag);
float _FortranARand(const int *flag, const char *file, int line);

static inline size_t trimmed_length(const char *text, size_t length)
{
    while (length > 0 && text[length - 1] == ' ')
        length--;
    return length;
}

// Applies a function to a file name, and returns 0 or the error number.
static inline int with_path(int (*function)(const char *, int), int argument, const char *text, size_t length)
{
    char *path = strndup(text, trimmed_length(text, length));
    const int error = path == NULL || function(path, argument) != 0 ? errno : 0;
    free(path);
    return error;
}

// These extensions are functions, or subroutines with an optional status. That status takes the place of the name's
// length, which moves back by one. Without it, the last argument is zero.
static inline int with_status(int (*function)(char *, size_t), char *text, uintptr_t second, size_t third)
{
    return third == 0 ? function(text, second) : (*(int *)second = function(text, third));
}

static inline struct tm local_time(void)
{
    struct tm fields;
    return *localtime_r(&(time_t){time(NULL)}, &fields);
}

// The compiler driver defines this if a source calls idate or itime with -fdefault-integer-8.
extern const char faasm_fortran_wide_integers __attribute__((weak));

static inline void store_default_integers(void *values, int first, int second, int third)
{
    if (&faasm_fortran_wide_integers != NULL)
        memcpy(values, (int64_t[]){first, second, third}, sizeof(int64_t[3]));
    else
        memcpy(values, (int[]){first, second, third}, sizeof(int[3]));
}

static inline int64_t cpu_microseconds(void) { return (int64_t)(clock() * (1e6 / CLOCKS_PER_SEC)); }

#ifdef DEFINE_flush
void flush_(const int *unit)
{
    if (unit == NULL)
        faasm_fortran_flush();
    else
        _FortranAExtension_flush(unit);
}
#endif

#ifdef DEFINE_fdate
void fdate_(char *text, size_t length) { _FortranAExtension_fdate(text, length); }
#endif

#ifdef DEFINE_iargc
int iargc_(void) { return _FortranAExtension_iargc(); }
#endif

#ifdef DEFINE_getarg
void getarg_(const int *number, char *text, size_t length) { _FortranAExtension_getarg(number, text, length); }
#endif

#ifdef DEFINE_getlog
void getlog_(char *text, size_t length) { _FortranAExtension_getlog(text, length); }
#endif

#ifdef DEFINE_getuid
int getuid_(void) { return (int)getuid(); }
#endif

#ifdef DEFINE_getgid
int getgid_(void) { return (int)getgid(); }
#endif

#ifdef DEFINE_ierrno
int ierrno_(void) { return errno; }
#endif

#ifdef DEFINE_lnblnk
int lnblnk_(const char *text, size_t length) { return (int)trimmed_length(text, length); }
#endif

#ifdef DEFINE_time
int time_(void) { return (int)time(NULL); }
#endif

#ifdef DEFINE_time8
int64_t time8_(void) { return time(NULL); }
#endif

#ifdef DEFINE_idate
void idate_(void *values)
{
    const struct tm now = local_time();
    store_default_integers(values, now.tm_mday, now.tm_mon + 1, now.tm_year + 1900);
}
#endif

#ifdef DEFINE_itime
void itime_(void *values)
{
    const struct tm now = local_time();
    store_default_integers(values, now.tm_hour, now.tm_min, now.tm_sec);
}
#endif

#ifdef DEFINE_dtime
float dtime_(float *times, float *result)
{
    static double previous[2];
    struct rusage usage;
    if (getrusage(RUSAGE_SELF, &usage) != 0)
        return times[0] = times[1] = -1;
    const struct timeval parts[] = {usage.ru_utime, usage.ru_stime};
    for (int i = 0; i < 2; i++) {
        const double seconds = parts[i].tv_sec + parts[i].tv_usec / 1e6;
        times[i] = (float)(seconds - previous[i]);
        previous[i] = seconds;
    }
    if (result != NULL)
        *result = times[0] + times[1];
    return times[0] + times[1];
}
#endif

#ifdef DEFINE_hostnm
static int host_name(char *text, size_t length)
{
    char name[256] = "";
    const int error = gethostname(name, sizeof name - 1) == 0 ? 0 : errno;
    memset(text, ' ', length);
    memcpy(text, name, strnlen(name, length));
    return error;
}

int hostnm_(char *text, uintptr_t second, size_t third) { return with_status(host_name, text, second, third); }
#endif

#ifdef DEFINE_unlink
static int unlink_path(const char *path, __attribute__((unused)) int unused) { return unlink(path); }
static int unlink_text(char *text, size_t length) { return with_path(unlink_path, 0, text, length); }
int unlink_(char *text, uintptr_t second, size_t third) { return with_status(unlink_text, text, second, third); }
#endif

#ifdef DEFINE_chdir
static int enter_path(const char *path, __attribute__((unused)) int unused) { return chdir(path); }
static int enter_text(char *text, size_t length) { return with_path(enter_path, 0, text, length); }
int chdir_(char *text, uintptr_t second, size_t third) { return with_status(enter_text, text, second, third); }
#endif

#ifdef DEFINE_access
int access_(const char *name, const char *mode, size_t name_length, size_t mode_length)
{
    const int flags = (memchr(mode, 'r', mode_length) ? R_OK : 0) | (memchr(mode, 'w', mode_length) ? W_OK : 0) |
                      (memchr(mode, 'x', mode_length) ? X_OK : 0);
    return with_path(access, flags, name, name_length);
}
#endif

#ifdef DEFINE_srand
void srand_(const int *seed) { _FortranAExtension_srand(seed); }
#endif

#ifdef DEFINE_irand
int irand_(const int *flag) { return _FortranAIrand(flag); }
#endif

#ifdef DEFINE_rand
float rand_(const int *flag) { return _FortranARand(flag, NULL, 0); }
#endif

#ifdef DEFINE_fnum
int fnum_(const int *unit) { return _FortranAExtension_fnum(unit); }
#endif

#ifdef DEFINE_isatty
int isatty_(const int *unit) { return isatty(_FortranAExtension_fnum(unit)); }
#endif

#ifdef DEFINE_mclock
int mclock_(void) { return (int)cpu_microseconds(); }
#endif

#ifdef DEFINE_mclock8
int64_t mclock8_(void) { return cpu_microseconds(); }
#endif

#ifdef DEFINE_backtrace
void backtrace_(void) { fputs("backtrace: a WebAssembly program cannot read its call stack\n", stderr); }
#endif

#ifdef DEFINE_gerror
void gerror_(char *text, size_t length)
{
    const char *message = strerror(errno);
    memset(text, ' ', length);
    memcpy(text, message, strnlen(message, length));
}
#endif
