// Prints what a program observes of a directory tree, for comparing a layer with Linux.
//   read DIRECTORY     walks and reads the tree
//   write DIRECTORY    attempts every kind of modification
//   cat FILE...        prints files
//   append FILE        appends a line to a file
#define _GNU_SOURCE
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#define SHOW(call) show(#call, (call))
#define ERROR(name) if (errno == name) return #name

static const char *error_name(void)
{
    ERROR(EROFS);
    ERROR(ENOENT);
    ERROR(EEXIST);
    ERROR(ENOTDIR);
    ERROR(EISDIR);
    ERROR(ELOOP);
    ERROR(EXDEV);
    ERROR(EINVAL);
    ERROR(EBADF);
    return strerror(errno);
}

static void show(const char *call, long result) { printf("%s: %s\n", call, result < 0 ? error_name() : "ok"); }

static void walk(const char *directory)
{
    struct dirent **entries;
    const int count = scandir(directory, &entries, NULL, alphasort);
    for (int i = 0; i < count; i++) {
        char path[PATH_MAX], target[PATH_MAX] = "";
        struct stat status;
        snprintf(path, sizeof path, "%s/%s", directory, entries[i]->d_name);
        if (entries[i]->d_name[0] == '.' || lstat(path, &status) != 0) {
            printf("%s\n", path);
        } else if (S_ISDIR(status.st_mode)) {
            printf("%s: directory, type %d\n", path, entries[i]->d_type == DT_DIR);
            walk(path);
        } else {
            SHOW(readlink(path, target, sizeof target - 1));
            printf("%s: mode %o, %ld bytes, %ld links, modified %lld, inode %d, target '%s'\n", path,
                   (unsigned)status.st_mode, (long)status.st_size, (long)status.st_nlink,
                   (long long)status.st_mtime, status.st_ino == entries[i]->d_ino, target);
        }
    }
}

static int is_same(const char *one, const char *other)
{
    struct stat a, b;
    return stat(one, &a) == 0 && stat(other, &b) == 0 && a.st_dev == b.st_dev && a.st_ino == b.st_ino;
}

static void read_file(void)
{
    char text[16] = "";
    const int fd = open("link", O_RDONLY);
    struct stat status;
    SHOW(fstat(fd, &status));
    printf("size %ld, end %ld\n", (long)status.st_size, (long)lseek(fd, 0, SEEK_END));
    printf("at the end: %zd\n", read(fd, text, 5));
    printf("pread: %zd\n", pread(fd, text, 5, 70000));
    printf("%s, at %ld\n", text, (long)lseek(fd, -3, SEEK_CUR));
    printf("last bytes: %zd\n", read(fd, text, 5));
    const char *mapped = mmap(NULL, 8192, PROT_READ, MAP_PRIVATE, fd, 65536);
    printf("mmap: %.5s\n", mapped == MAP_FAILED ? "fails" : mapped + 4464);
    SHOW(flock(fd, LOCK_EX));
    SHOW(fcntl(fd, F_SETLK, &(struct flock){.l_type = F_RDLCK}));
    SHOW(fcntl(fd, F_SETLK, &(struct flock){.l_type = F_WRLCK}));
    SHOW(write(fd, "x", 1));
    SHOW(ftruncate(fd, 0));
    SHOW(close(fd));
}

static void read_tree(const char *root)
{
    char path[PATH_MAX];
    walk(".");
    read_file();
    printf("same: %d %d %d\n", is_same("a", "hard"), is_same("a", "empty"), is_same("d/e/../..", root));
    printf("realpath: %s\n", realpath("d/e/up/../link", path) ? path + strlen(root) : error_name());
    const int directory = open("d/e", O_RDONLY | O_DIRECTORY);
    SHOW(openat(directory, "../large", O_RDONLY));
    SHOW(fchdir(directory));
    SHOW(chdir("up"));
    printf("getcwd: %s\n", getcwd(path, sizeof path) ? path + strlen(root) : error_name());
    SHOW(chdir(".."));
    SHOW(chdir("a"));
    SHOW(open("a/x", O_RDONLY));
    SHOW(open("a/", O_RDONLY));
    SHOW(open("a", O_RDONLY | O_DIRECTORY));
    SHOW(open("missing", O_RDONLY));
    SHOW(open("loop", O_RDONLY));
    SHOW(open("link", O_RDONLY | O_NOFOLLOW));
    SHOW(open("null", O_WRONLY));
    SHOW(access("a", R_OK));
    SHOW(access("tool", X_OK));
}

static void write_tree(void)
{
    SHOW(open("a", O_WRONLY));
    SHOW(open("a", O_RDWR | O_APPEND));
    SHOW(open("a", O_RDONLY | O_TRUNC));
    SHOW(open("a", O_RDONLY | O_CREAT, 0644));
    SHOW(open("a", O_WRONLY | O_CREAT | O_EXCL, 0644));
    SHOW(open("d/new", O_WRONLY | O_CREAT, 0644));
    SHOW(open("d", O_WRONLY));
    SHOW(truncate("a", 0));
    SHOW(mkdir("new", 0755));
    SHOW(mkdir("d", 0755));
    SHOW(unlink("a"));
    SHOW(rmdir("d/e"));
    SHOW(rename("a", "b"));
    SHOW(rename("a", "/tmp/layer-test"));
    SHOW(link("a", "b"));
    SHOW(link("a", "/tmp/layer-test"));
    SHOW(symlink("a", "b"));
    SHOW(chmod("a", 0600));
    SHOW(utimensat(AT_FDCWD, "a", NULL, 0));
    SHOW(fchmod(open("a", O_RDONLY), 0600));
    SHOW(futimens(open("a", O_RDONLY), NULL));
    printf("writable: %d\n", access("a", W_OK) == 0);
}

static int print_file(const char *path)
{
    FILE *file = fopen(path, "r");
    if (file == NULL)
        return 1;
    for (int byte; (byte = getc(file)) != EOF;)
        putchar(byte);
    return fclose(file) != 0;
}

int main(int argc, char **argv)
{
    if (argc < 3)
        return 2;
    if (strcmp(argv[1], "cat") == 0) {
        int failures = 0;
        for (int i = 2; i < argc; i++)
            failures += print_file(argv[i]);
        return failures;
    }
    if (strcmp(argv[1], "append") == 0) {
        FILE *file = fopen(argv[2], "a");
        return file == NULL || fputs("more\n", file) == EOF || fclose(file) != 0;
    }
    if (chdir(argv[2]) != 0)
        return 1;
    if (strcmp(argv[1], "read") == 0)
        read_tree(argv[2]);
    else
        write_tree();
    return 0;
}
