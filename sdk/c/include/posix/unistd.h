// What programs expect of unistd.h beyond the libc's. There is one process, whose calls for others
// fail with ENOSYS.
#ifndef FAASM_POSIX_UNISTD_H
#define FAASM_POSIX_UNISTD_H

#include_next <unistd.h>

#include <bits/posix_options.h>
#include <stddef.h>
#include <sys/types.h>

#ifdef __cplusplus
extern "C" {
#endif

pid_t fork(void);
pid_t vfork(void);
int execl(const char *path, const char *arg, ...);
int execle(const char *path, const char *arg, ...);
int execlp(const char *file, const char *arg, ...);
int execv(const char *path, char *const argv[]);
int execve(const char *path, char *const argv[], char *const environment[]);
int execvp(const char *file, char *const argv[]);
int pipe(int ends[2]);
int dup(int fd);
int dup2(int fd, int as);
pid_t getppid(void);
pid_t getpgrp(void);
pid_t getpgid(pid_t pid);
pid_t getsid(pid_t pid);
pid_t setsid(void);
int setpgid(pid_t pid, pid_t group);
uid_t getuid(void);
uid_t geteuid(void);
gid_t getgid(void);
gid_t getegid(void);
int setuid(uid_t uid);
int setgid(gid_t gid);
char *getlogin(void);
char *ttyname(int fd);
int nice(int by);
void sync(void);
// There are no signals from outside: an alarm never rings.
unsigned alarm(unsigned seconds);
unsigned ualarm(unsigned microseconds, unsigned interval);
int pause(void);
int getpagesize(void);
int gethostname(char *name, size_t size) __asm__("faasm_gethostname");
int chown(const char *path, uid_t owner, gid_t group);
// The libc does not know how much memory there can be.
long faasm_sysconf(int name);
int brk(void *at);
// The libc's own is that of its malloc.
void *sbrk(intptr_t by) __asm__("faasm_sbrk");
pid_t gettid(void);
int execvpe(const char *file, char *const argv[], char *const environment[]);
int fexecve(int fd, char *const argv[], char *const environment[]);
int daemon(int stay, int keep);
int pipe2(int ends[2], int flags);
int dup3(int fd, int as, int flags);
int getgroups(int count, gid_t *into);
int seteuid(uid_t uid);
int setegid(gid_t gid);
int setreuid(uid_t real, uid_t effective);
int setregid(gid_t real, gid_t effective);
int setpgrp(void);
int ttyname_r(int fd, char *name, size_t size);
pid_t tcgetpgrp(int fd);
int tcsetpgrp(int fd, pid_t group);
char *getpass(const char *prompt);
int getdtablesize(void);
long gethostid(void);
int getdomainname(char *name, size_t size);
int sethostname(const char *name, size_t size);
int fchown(int fd, uid_t owner, gid_t group);
int lchown(const char *path, uid_t owner, gid_t group);
int fchownat(int folder, const char *path, uid_t owner, gid_t group, int flags);
// The working directory is set by its path only.
int fchdir(int fd);
int chroot(const char *path);
int eaccess(const char *path, int mode);
int euidaccess(const char *path, int mode);
char *get_current_dir_name(void);
char *getwd(char *into);
int lockf(int fd, int command, off_t size);
int syncfs(int fd);
long syscall(long number, ...);

#ifdef _GNU_SOURCE
int getresuid(uid_t *real, uid_t *effective, uid_t *saved);
int getresgid(gid_t *real, gid_t *effective, gid_t *saved);
int setresuid(uid_t real, uid_t effective, uid_t saved);
int setresgid(gid_t real, gid_t effective, gid_t saved);
int group_member(gid_t gid);
void closefrom(int lowest);
ssize_t copy_file_range(int from, off_t *from_offset, int to, off_t *to_offset, size_t length, unsigned flags);

#define TEMP_FAILURE_RETRY(call)                                                                  \
    (__extension__({                                                                              \
        __typeof__(call) __result;                                                                \
        do                                                                                        \
            __result = (call);                                                                    \
        while (__result == -1 && errno == EINTR);                                                 \
        __result;                                                                                 \
    }))
#endif

#ifdef __cplusplus
}
#endif

#define sysconf(name) faasm_sysconf(name)

#endif
