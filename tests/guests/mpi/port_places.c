/* Where a program is: its paths, and the time there. */
#define _GNU_SOURCE
#include "check.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

/* Reading is 0 on a workstation, and left out. */
static void opens(void)
{
    const int alone[] = {0, O_CLOEXEC, O_NONBLOCK, O_CREAT};
    char bytes[4];
    int fd = open("read", O_WRONLY | O_CREAT, 0644);
    CHECK(fd >= 0 && write(fd, "it", 2) == 2 && close(fd) == 0);
    for (size_t at = 0; at < sizeof alone / sizeof alone[0]; at++) {
        fd = open("read", alone[at], 0644);
        CHECK(fd >= 0 && read(fd, bytes, 4) == 2 && write(fd, "x", 1) == -1 && close(fd) == 0);
    }
    const int how[] = {O_RDONLY, O_WRONLY, O_RDWR};
    for (size_t at = 0; at < sizeof how / sizeof how[0]; at++) {
        fd = open("read", how[at]);
        CHECK(fd >= 0 && (fcntl(fd, F_GETFL) & O_ACCMODE) == how[at]);
        CHECK(fcntl(fd, F_SETFL, O_APPEND) == 0 && (fcntl(fd, F_GETFL) & O_APPEND) && close(fd) == 0);
    }
    int folder = open(".", O_DIRECTORY);
    CHECK(folder >= 0 && (fd = openat(folder, "read", 0)) >= 0 && read(fd, bytes, 4) == 2);
    const int other = fcntl(fd, F_DUPFD, 10);
    CHECK(other == 10 && lseek(fd, 0, SEEK_SET) == 0 && read(other, bytes, 4) == 2);
    CHECK(close(other) == 0 && lseek(fd, 0, SEEK_CUR) == 2);
    struct stat about;
    CHECK(fstat(fd, &about) == 0 && about.st_mode == (S_IFREG | 0644));
    CHECK(stat(".", &about) == 0 && about.st_mode == (S_IFDIR | 0755));
    CHECK(stat("", &about) == -1 && errno == ENOENT);
    CHECK(close(fd) == 0 && close(folder) == 0);
}

static int resolves(const char *path, const char *to)
{
    char into[PATH_MAX], *own = realpath(path, NULL);
    CHECK(own != NULL && realpath(path, into) == into && strcmp(own, into) == 0);
    free(own);
    return strcmp(into, to) == 0;
}

static void paths(void)
{
    CHECK(mkdir("/a", 0755) == 0 && mkdir("/a/b", 0755) == 0 && close(creat("/a/f", 0644)) == 0);
    CHECK(resolves(".", "/") && resolves("/../..", "/") && resolves("a/b/../f", "/a/f"));
    CHECK(chdir("a/b") == 0 && resolves(".", "/a/b") && resolves("..//./f", "/a/f"));
    CHECK(resolves("../../a/", "/a") && resolves("/a//b/.", "/a/b"));
    errno = 0;
    CHECK(realpath("f", NULL) == NULL && errno == ENOENT);
    errno = 0;
    CHECK(realpath("", NULL) == NULL && errno == ENOENT && chdir("/") == 0);
}

static int shows(const char *zone, time_t at, const char *text)
{
    char shown[64];
    CHECK(setenv("TZ", zone, 1) == 0);
    struct tm local = *localtime(&at);
    CHECK(strftime(shown, sizeof shown, "%F %T %Z %z", &local) > 0 && mktime(&local) == at);
    return strcmp(shown, text) == 0;
}

static void zones(void)
{
    const time_t winter = 1700000000, summer = 1720000000, end = 1729990800;
    const char europe[] = "CET-1CEST,M3.5.0,M10.5.0/3";
    CHECK(shows("", winter, "2023-11-14 22:13:20 UTC +0000"));
    CHECK(shows(europe, winter, "2023-11-14 23:13:20 CET +0100"));
    CHECK(shows(europe, summer, "2024-07-03 11:46:40 CEST +0200"));
    CHECK(shows(europe, end - 1, "2024-10-27 02:59:59 CEST +0200"));
    CHECK(shows(europe, end, "2024-10-27 02:00:00 CET +0100"));
    tzset();
    CHECK(timezone == -3600 && daylight && strcmp(tzname[1], "CEST") == 0);
    CHECK(shows("EST5EDT", summer, "2024-07-03 05:46:40 EDT -0400"));
    CHECK(shows("AEST-10AEDT,M10.1.0,M4.1.0/3", winter, "2023-11-15 09:13:20 AEDT +1100"));
    CHECK(shows("<+0330>-3:30", summer, "2024-07-03 13:16:40 +0330 +0330"));
    CHECK(shows("Nowhere/Else", summer, "2024-07-03 09:46:40 Nowhere +0000"));
}

int main(int argc, char **argv)
{
    MPI_Init(&argc, &argv);
    opens();
    paths();
    zones();
    MPI_Finalize();
    return 0;
}
