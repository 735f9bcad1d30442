// Calls flock on the existing file "lock" once for each argument, and prints the results.
//
//   lock, unlock   use the first open file description
//   other          locks through a second one
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/file.h>

int main(int argc, char **argv)
{
    const int first = open("lock", O_RDWR), second = open("lock", O_RDWR);
    for (int i = 1; i < argc; i++) {
        const int file = strcmp(argv[i], "other") == 0 ? second : first;
        if (flock(file, strcmp(argv[i], "unlock") == 0 ? LOCK_UN : LOCK_EX | LOCK_NB) == 0)
            puts("ok");
        else
            puts(errno == EIO ? "EIO" : errno == ENOLCK ? "ENOLCK" : errno == EAGAIN ? "EAGAIN" : strerror(errno));
    }
    return 0;
}
