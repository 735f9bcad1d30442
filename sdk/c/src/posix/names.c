// Temporary files, canonical paths and other file functions that the libc lacks.
#define _GNU_SOURCE
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/time.h>
#include <unistd.h>

#include "../imports.h"

#define TEMPLATE "XXXXXX"
#define TEMPLATE_LENGTH (sizeof TEMPLATE - 1)
// Six random characters collide so rarely that more attempts would not help.
#define MAX_ATTEMPTS 100

static int create_file(const char *name, int flags)
{
    return open(name, (flags & ~O_ACCMODE) | O_RDWR | O_CREAT | O_EXCL, 0600);
}

static int create_directory(const char *name, int mode) { return mkdir(name, (mode_t)mode); }

static int check_unused(const char *name, int flags)
{
    struct stat status;
    if (fstatat(AT_FDCWD, name, &status, flags) == 0)
        errno = EEXIST;
    return errno == ENOENT ? 0 : -1;
}

// Replaces the XXXXXX before the suffix with random characters, until `create` does not fail with EEXIST.
static int create_unique(char *name, int suffix, int (*create)(const char *, int), int argument)
{
    static const char alphabet[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789";
    const size_t length = strlen(name), tail = (size_t)suffix + TEMPLATE_LENGTH;
    if (suffix < 0 || length < tail || strncmp(name + length - tail, TEMPLATE, TEMPLATE_LENGTH) != 0) {
        errno = EINVAL;
        return -1;
    }
    for (int attempt = 0; attempt < MAX_ATTEMPTS; attempt++) {
        unsigned char bytes[TEMPLATE_LENGTH];
        if (getentropy(bytes, sizeof bytes) != 0)
            return -1;
        for (size_t i = 0; i < sizeof bytes; i++)
            name[length - tail + i] = alphabet[bytes[i] % (sizeof alphabet - 1)];
        const int result = create(name, argument);
        if (result >= 0 || errno != EEXIST)
            return result;
    }
    return -1;
}

int mkostemps(char *name, int suffix, int flags) { return create_unique(name, suffix, create_file, flags); }

int mkostemp(char *name, int flags) { return mkostemps(name, 0, flags); }

int mkstemps(char *name, int suffix) { return mkostemps(name, suffix, 0); }

int mkstemp(char *name) { return mkostemps(name, 0, 0); }

char *mkdtemp(char *name) { return create_unique(name, 0, create_directory, 0700) == 0 ? name : NULL; }

char *mktemp(char *name)
{
    if (create_unique(name, 0, check_unused, AT_SYMLINK_NOFOLLOW) != 0)
        name[0] = '\0';
    return name;
}

FILE *tmpfile(void)
{
    char name[] = "/tmp/fileXXXXXX";
    int fd = mkstemp(name);
    if (fd < 0)
        return NULL;
    unlink(name);
    return fdopen(fd, "w+");
}

char *tmpnam(char *name)
{
    static char own[L_tmpnam];
    char *into = name != NULL ? name : own;
    strcpy(into, "/tmp/nameXXXXXX");
    return mktemp(into);
}

char *tempnam(const char *folder, const char *prefix)
{
    char *name = NULL;
    folder = folder != NULL ? folder : P_tmpdir;
    if (asprintf(&name, "%s/%sXXXXXX", folder, prefix != NULL ? prefix : "") < 0)
        return NULL;
    return mktemp(name);
}

// Takes the last part off a path.
static void leave(char *path)
{
    char *const end = strrchr(path, '/');
    if (end != NULL)
        *end = '\0';
}

// Goes from a folder, whose whole path is in `at`, to where `rest` leads, through all links. Both have room for
// PATH_MAX bytes.
static int go(char *at, char *rest)
{
    char part[NAME_MAX + 1], target[PATH_MAX], behind[PATH_MAX];
    for (int links = 0;;) {
        const char *from = rest + strspn(rest, "/");
        const size_t length = strcspn(from, "/");
        if (length == 0)
            return 0;
        if (length > NAME_MAX || strlen(at) + length + 2 > PATH_MAX)
            return ENAMETOOLONG;
        memcpy(part, from, length);
        part[length] = '\0';
        memmove(rest, from + length, strlen(from + length) + 1);
        if (strcmp(part, ".") == 0)
            continue;
        if (strcmp(part, "..") == 0) {
            leave(at);
            continue;
        }
        strcat(strcat(at, "/"), part);
        const ssize_t size = readlink(at, target, sizeof target - 1);
        if (size < 0 && errno != EINVAL)
            return errno;
        if (size < 0)
            continue;
        if (++links > 40)
            return ELOOP;
        target[size] = '\0';
        if ((size_t)size + strlen(rest) + 2 > sizeof behind)
            return ENAMETOOLONG;
        leave(at);
        if (target[0] == '/')
            at[0] = '\0';
        strcpy(behind, rest);
        strcat(strcpy(rest, target), behind);
    }
}

char *realpath(const char *__restrict path, char *__restrict resolved)
{
    char at[PATH_MAX] = "", rest[PATH_MAX];
    int error = path == NULL ? EINVAL : path[0] == '\0' ? ENOENT : 0;
    if (error == 0 && strlen(path) >= sizeof rest)
        error = ENAMETOOLONG;
    if (error == 0 && path[0] != '/') {
        error = getcwd(rest, sizeof rest) == NULL ? errno : go(at, rest);
    }
    if (error == 0)
        error = go(at, strcpy(rest, path));
    // What ends with a slash is a folder.
    struct stat about;
    if (error == 0 && stat(path, &about) != 0)
        error = errno;
    if (error != 0) {
        errno = error;
        return NULL;
    }
    const char *const whole = at[0] == '\0' ? "/" : at;
    return resolved == NULL ? strdup(whole) : strcpy(resolved, whole);
}

char *canonicalize_file_name(const char *path) { return realpath(path, NULL); }

char *get_current_dir_name(void) { return getcwd(NULL, 0); }

char *getwd(char *into) { return getcwd(into, 4096); }

int readdir_r(DIR *folder, struct dirent *into, struct dirent **found)
{
    int before = errno;
    errno = 0;
    struct dirent *const next = readdir(folder);
    const int error = errno;
    errno = before;
    *found = next != NULL ? into : NULL;
    if (next == NULL)
        return error;
    const size_t length = strlen(next->d_name);
    if (length > NAME_MAX)
        return ENAMETOOLONG;
    memcpy(into, next, offsetof(struct dirent, d_name));
    memcpy(into->d_name, next->d_name, length + 1);
    return 0;
}

// Closes the descriptor of an operation that Linux performs by path, and returns that operation's result.
static int finish(int fd, int result)
{
    const int error = host_close_keeping_locks(fd);
    if (result != 0 || error == 0)
        return result;
    errno = error;
    return -1;
}

__attribute__((weak)) int truncate(const char *path, off_t length)
{
    if (length < 0) {
        errno = EINVAL;
        return -1;
    }
    const int fd = open(path, O_WRONLY | O_CLOEXEC);
    return fd < 0 ? -1 : finish(fd, ftruncate(fd, length));
}

// Sets times as utimes takes them, on a path or, if that is null, on the descriptor.
static int set_times(int fd, const char *path, const struct timeval times[2])
{
    struct timespec converted[2];
    for (int i = 0; times != NULL && i < 2; i++) {
        if (times[i].tv_usec < 0 || times[i].tv_usec >= 1000000) {
            errno = EINVAL;
            return -1;
        }
        converted[i] = (struct timespec){.tv_sec = times[i].tv_sec, .tv_nsec = (long)times[i].tv_usec * 1000};
    }
    const struct timespec *requested = times != NULL ? converted : NULL;
    return path != NULL ? utimensat(fd, path, requested, AT_SYMLINK_NOFOLLOW) : futimens(fd, requested);
}

__attribute__((weak)) int futimes(int fd, const struct timeval times[2]) { return set_times(fd, NULL, times); }

__attribute__((weak)) int lutimes(const char *path, const struct timeval times[2])
{
    return set_times(AT_FDCWD, path, times);
}

int fallocate(int fd, int mode, off_t offset, off_t size)
{
    if (mode == 0)
        errno = posix_fallocate(fd, offset, size);
    else
        errno = EOPNOTSUPP;
    return errno == 0 ? 0 : -1;
}

int mknod(const char *path, mode_t mode, dev_t device)
{
    (void)device;
    return mkfifo(path, mode);
}

int mkfifo(const char *path, mode_t mode)
{
    (void)path, (void)mode;
    errno = ENOSYS;
    return -1;
}
