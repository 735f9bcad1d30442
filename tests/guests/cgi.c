// A CGI program whose PATH_INFO selects what it does.
#include <faasm.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define TEXT_HEAD "Content-Type: text/plain\r\n\r\n"

extern char** environ;
static char buffer[1 << 16];

static void print_environment(void)
{
    fputs(TEXT_HEAD, stdout);
    for (char** variable = environ; *variable; variable++) {
        puts(*variable);
    }
}

static void copy_stdin(void)
{
    fflush(stdout);
    for (ssize_t count; (count = read(0, buffer, sizeof buffer)) > 0;) {
        fwrite(buffer, 1, count, stdout);
        fflush(stdout);
    }
}

static void count_stdin(void)
{
    long long total = 0;
    for (ssize_t count; (count = read(0, buffer, sizeof buffer)) > 0;) {
        total += count;
    }
    printf(TEXT_HEAD "%lld of %s", total, getenv("CONTENT_LENGTH"));
}

static void send_zeros(long long remaining)
{
    fputs(TEXT_HEAD, stdout);
    for (; remaining > 0; remaining -= sizeof buffer) {
        fwrite(buffer, 1, remaining < (long long)sizeof buffer ? remaining : sizeof buffer, stdout);
    }
}

static void echo_input(void)
{
    size_t size;
    uint8_t* input = read_call_input(&size);
    write_call_output(input, size);
}

static void send_event(void)
{
    fputs("Content-Type: text/event-stream\r\n\r\ndata: one\n\n", stdout);
    fflush(stdout);
}

int main(void)
{
    const char* path = getenv("PATH_INFO");
    const char* query = getenv("QUERY_STRING");
    if (!strcmp(path, "/raw")) {
        // The request body is the whole response, and the query is the exit code.
        copy_stdin();
        return atoi(query);
    } else if (!strcmp(path, "/hello")) {
        fputs(TEXT_HEAD "hello\n", stdout);
    } else if (!strcmp(path, "/echo")) {
        fputs(TEXT_HEAD, stdout);
        copy_stdin();
    } else if (!strcmp(path, "/count")) {
        count_stdin();
    } else if (!strcmp(path, "/zeros")) {
        send_zeros(atoll(query));
    } else if (!strcmp(path, "/input")) {
        echo_input();
    } else if (!strcmp(path, "/sleep")) {
        send_event();
        sleep(1000);
    } else if (!strcmp(path, "/spin")) {
        send_event();
        for (volatile unsigned turns = 0;; turns++) {
        }
    } else if (!strcmp(path, "/trap")) {
        __builtin_trap();
    } else if (!strcmp(path, "/late-trap")) {
        send_event();
        __builtin_trap();
    } else if (!strcmp(path, "/afterwards")) {
        send_event();
        fclose(stdout);
        usleep(300000);
        fputs("finished\n", stderr);
    } else {
        print_environment();
    }
    return 0;
}
