// Prints a line, sleeps as many seconds as the argument says, and prints another without its end.
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

int main(int argc, char **argv)
{
    puts("before");
    fflush(stdout);
    sleep(atoi(argv[1]));
    fputs("after", stderr);
    return 7;
}
