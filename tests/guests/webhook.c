// An endpoint that logs "begin QUERY", does what PATH_INFO selects, and logs "end QUERY".
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static void stream_until_disconnect(void)
{
    struct pollfd out = { .fd = STDOUT_FILENO, .events = POLLOUT };
    do {
        puts("tick");
        fflush(stdout);
        usleep(20000);
    } while (poll(&out, 1, 0) == 1 && !(out.revents & POLLHUP));
}

int main(void)
{
    static char padding[1 << 20];
    const char* path = getenv("PATH_INFO");
    const char* query = getenv("QUERY_STRING");
    fprintf(stderr, "begin %s\n", query);
    if (!strcmp(path, "/slow")) {
        sleep(1);
    }
    printf("Status: %d\n\n", strstr(path, "/fail") ? 500 : 200);
    if (!strcmp(path, "/stream") || !strcmp(path, "/slow")) {
        stream_until_disconnect();
        // More than the window of flow control.
        fwrite(padding, 1, sizeof padding, stdout);
    } else if (!strcmp(path, "/fail-verbosely")) {
        fprintf(stderr, "%100000s\n", "");
    }
    fprintf(stderr, "end %s\n", query);
    return 0;
}
