// Prints a line, sleeps as many milliseconds as the argument says, and prints another.
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

int main(int argc, char **argv)
{
    puts("before");
    usleep(argc > 1 ? atoi(argv[1]) * 1000 : 0);
    puts("after");
    return 0;
}
