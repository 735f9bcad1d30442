// Opens the file "lock", sleeps for as many milliseconds as the argument says, and locks the file.
#include <fcntl.h>
#include <stdlib.h>
#include <sys/file.h>
#include <unistd.h>

int main(int argc, char **argv)
{
    const int file = open("lock", O_RDWR | O_CREAT, 0644);
    usleep(1000 * atoi(argv[1]));
    return flock(file, LOCK_EX) != 0;
}
