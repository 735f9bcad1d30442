// What the support library uses from flang's runtime library.
#ifndef FAASM_FORTRAN_SUPPORT_H
#define FAASM_FORTRAN_SUPPORT_H

#define UNUSED __attribute__((unused))

// Reports a runtime error and exits. The message is a format without arguments.
_Noreturn void _FortranAReportFatalUserError(const char *message, const char *file, int line);
// Flushes all units.
void faasm_fortran_flush(void);

static inline _Noreturn void fail(const char *message) { _FortranAReportFatalUserError(message, 0, 0); }

#endif
