// Outputs whether the monotonic clock advances during a short sleep.
#include <faasm.h>

#include <string.h>
#include <time.h>
#include <unistd.h>

int main(void)
{
    struct timespec before, after;
    clock_gettime(CLOCK_MONOTONIC, &before);
    usleep(2000);
    clock_gettime(CLOCK_MONOTONIC, &after);
    const int is_same = before.tv_sec == after.tv_sec && before.tv_nsec == after.tv_nsec;
    const char *const text = is_same ? "stalls" : "advances";
    return write_call_output(text, strlen(text)) < 0;
}
