// Permissions, owners, block counts and the working directory.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

#define SHOW(condition) printf("%s: %d\n", #condition, !!(condition))
#define FAILS(call, error) printf("%s fails with %s: %d\n", #call, #error, (call) == -1 && errno == (error))
// Root passes every permission check.
#define DENIED(call, error)                                                                       \
    printf("%s is denied: %d\n", #call, geteuid() == 0 || ((call) == -1 && errno == (error)))

static struct stat status_of(const char *path)
{
    struct stat status = {0};
    if (lstat(path, &status) != 0)
        printf("cannot stat %s\n", path);
    return status;
}

// Without root, the tests run in a user namespace in which root's id is invalid.
static int is_root_unmapped(void)
{
    struct stat status;
    return stat("/proc/1", &status) == 0 && status.st_uid != 0;
}

static void print_mode(const char *path)
{
    const struct stat status = status_of(path);
    const int is_own = status.st_uid == geteuid() && status.st_gid == getegid();
    printf("%s: mode %o, own %d\n", path, (unsigned)status.st_mode & 01777, is_own);
}

static void creation(void)
{
    umask(022);
    close(open("opened", O_WRONLY | O_CREAT, 0777));
    close(creat("created", 0640));
    mkdir("directory", 0770);
    const int directory = open("directory", O_RDONLY | O_DIRECTORY);
    SHOW(umask(077) == 022);
    close(openat(directory, "file", O_RDWR | O_CREAT | O_EXCL, 0666));
    mkdirat(directory, "inner", 0777);
    fclose(fopen("stream", "w"));
    SHOW(umask(0) == 077);
    close(open("created", O_WRONLY | O_CREAT, 0777));
    SHOW(symlink("missing", "link") == 0);
    const char *paths[] = {"opened", "created", "directory", "directory/file", "directory/inner", "stream", "link"};
    for (size_t i = 0; i < sizeof paths / sizeof *paths; i++)
        print_mode(paths[i]);
    char file[] = "fileXXXXXX", temporary[] = "directoryXXXXXX";
    SHOW(close(mkstemp(file)) == 0 && (status_of(file).st_mode & 0777) == 0600);
    SHOW(mkdtemp(temporary) != NULL && (status_of(temporary).st_mode & 0777) == 0700);
    SHOW(fchmod(directory, 01755) == 0 && fchmodat(directory, "file", 0604, 0) == 0);
    print_mode("directory");
    print_mode("directory/file");
    close(directory);
}

static void permissions(void)
{
    SHOW(access("opened", R_OK | W_OK | X_OK) == 0);
    FAILS(access("created", X_OK), EACCES);
    FAILS(access("link", F_OK), ENOENT);
    FAILS(chmod("link", 0600), ENOENT);
    const int fd = open("read-only", O_WRONLY | O_CREAT, 0400);
    SHOW(write(fd, "x", 1) == 1 && close(fd) == 0);
    DENIED(access("read-only", W_OK), EACCES);
    DENIED(open("read-only", O_RDWR), EACCES);
    DENIED(truncate("read-only", 0), EACCES);
    SHOW(chmod("read-only", 0) == 0);
    DENIED(open("read-only", O_RDONLY), EACCES);
    SHOW(chmod("read-only", 0600) == 0 && close(open("read-only", O_RDWR)) == 0);
    SHOW(chown("opened", geteuid(), (gid_t)-1) == 0 && lchown("link", (uid_t)-1, getegid()) == 0);
    DENIED(chown("opened", 0, 0), is_root_unmapped() ? EINVAL : EPERM);
    DENIED(access("/etc/passwd", W_OK), EACCES);
    SHOW(access("/dev/null", R_OK | W_OK) == 0);
    FAILS(open("directory", O_RDWR), EISDIR);
    FAILS(open("directory", O_WRONLY | O_DIRECTORY), EISDIR);
    FAILS(open("", O_RDONLY), ENOENT);
    FAILS(access("", F_OK), ENOENT);
    SHOW(fopen("", "r") == NULL && errno == ENOENT);
}

static void sizes_and_types(void)
{
    static char bytes[10000];
    memset(bytes, 1, sizeof bytes);
    struct stat status;
    const int fd = open("opened", O_WRONLY);
    SHOW(write(fd, bytes, sizeof bytes) == sizeof bytes && fstat(fd, &status) == 0);
    SHOW(status.st_blksize >= 512 && status.st_blocks > 0);
    struct statvfs by_name, by_descriptor;
    SHOW(statvfs(".", &by_name) == 0 && fstatvfs(fd, &by_descriptor) == 0);
    SHOW(by_name.f_bavail > 0 && by_name.f_bavail <= by_name.f_blocks && by_name.f_frsize == by_descriptor.f_frsize);
    FAILS(statvfs("missing", &by_name), ENOENT);
    FAILS(fchdir(fd), ENOTDIR);
    int ends[2];
    SHOW(pipe(ends) == 0 && fstat(ends[0], &status) == 0 && S_ISFIFO(status.st_mode));
    SHOW(fstat(open("/dev/null", O_RDONLY), &status) == 0 && status.st_ino == status_of("/dev/null").st_ino);
    const struct timespec times[2] = {{.tv_sec = 1000}, {.tv_sec = 1000}};
    SHOW(utimensat(AT_FDCWD, "directory", times, 0) == 0);
    FAILS(link("opened", "directory/file"), EEXIST);
    SHOW(status_of("directory").st_mtime == 1000);
}

static void working_directory(void)
{
    char start[PATH_MAX], now[PATH_MAX];
    const int here = open(".", O_RDONLY);
    SHOW(getcwd(start, sizeof start) != NULL && symlink("directory/inner", "shortcut") == 0);
    const char *steps[] = {"directory/", "./inner/..", "..", "shortcut", ".."};
    for (size_t i = 0; i < sizeof steps / sizeof *steps; i++) {
        const int is_done = chdir(steps[i]) == 0 && getcwd(now, sizeof now) != NULL;
        printf("after %s: %s\n", steps[i], is_done ? now + strlen(start) : "failed");
    }
    FAILS(chdir("file"), ENOTDIR);
    SHOW(fchdir(here) == 0 && strcmp(getcwd(now, sizeof now), start) == 0);
}

int main(void)
{
    creation();
    permissions();
    sizes_and_types();
    working_directory();
    return 0;
}
