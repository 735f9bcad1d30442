// Fetches the URL in its input once, and outputs how many microseconds that took.
#include <faasm.h>

#include <stdio.h>
#include <time.h>

static double now_us(void)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (double)now.tv_sec * 1e6 + (double)now.tv_nsec / 1e3;
}

int main(void)
{
    const char *url = (const char *)read_call_input(NULL);
    const double started = now_us();
    const struct faasm_fetch_response *response = faasm_fetch("GET", url, NULL, NULL, 0);
    const double elapsed = now_us() - started;
    char text[256];
    const int len = response->status == 200
                        ? snprintf(text, sizeof text, "%.1f", elapsed)
                        : snprintf(text, sizeof text, "failed with %d: %.200s", response->status,
                                   response->error);
    return write_call_output(text, (size_t)len) < 0;
}
