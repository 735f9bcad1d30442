// There are no child processes: waiting for one fails with ECHILD.
#ifndef FAASM_POSIX_SYS_WAIT_H
#define FAASM_POSIX_SYS_WAIT_H

#include <bits/waitstatus.h>
#include <signal.h>
#include <sys/types.h>

#define WSTOPPED WUNTRACED
#define WEXITED 4
#define WCONTINUED 8
#define WNOWAIT 0x1000000
#define WIFCONTINUED(status) ((status) == 0xffff)
#define WAIT_ANY (-1)
#define WAIT_MYPGRP 0
#define W_EXITCODE(code, signal) ((code) << 8 | (signal))
#define WCOREDUMP(status) ((status)&0x80)

#ifdef __cplusplus
extern "C" {
#endif

typedef enum { P_ALL, P_PID, P_PGID } idtype_t;

int waitid(idtype_t type, id_t id, siginfo_t *info, int options);
pid_t wait(int *status);
pid_t waitpid(pid_t pid, int *status, int options);
struct rusage;
pid_t wait3(int *status, int options, struct rusage *usage);
pid_t wait4(pid_t pid, int *status, int options, struct rusage *usage);

#ifdef __cplusplus
}
#endif

#endif
