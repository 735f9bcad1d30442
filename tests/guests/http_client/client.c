// A small curl. The output has one line with the status and any error, and then the body.
//
//   client [-X METHOD] [-H HEADER]... [-d BODY] [-t MS] [-r REDIRECTS] [-n] [-z] [-i] [MODE] URL...
//
// -n does not follow redirects, -z decompresses, and -i prints the final URL and the headers.
// -b N sends N bytes as the body. Each URL is requested in turn, unless there is a mode:
//   -s N  streams N bytes, with the length that -l declares
//   -e N  streams N bytes while reading their echo
//   -c    counts the bytes of the response body
//   -a    starts all requests, and prints their responses in the order of arrival
//   -m    opens requests until that fails
#include <faasm.h>
#include <faasm/fetch.h>

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static char block[64 << 10];
static int shows_head;

static void print(struct faasm_fetch_response *response)
{
    printf("%d%s%s\n", response->status, *response->error ? " " : "", response->error);
    if (shows_head) {
        printf("%s\n", response->url);
        for (size_t i = 0; i < response->header_count; i++)
            printf("%s=%s\n", response->headers[i].name, response->headers[i].value);
    }
    fwrite(response->body, 1, response->body_len, stdout);
    faasm_fetch_free(response);
}

static size_t next_size(long long remaining)
{
    return remaining < (long long)sizeof block ? (size_t)remaining : sizeof block;
}

static void stream(int handle, long long size)
{
    for (long long sent = 0; sent < size; sent += sizeof block) {
        const size_t len = next_size(size - sent);
        if (faasm_fetch_write(handle, block, len) != (int64_t)len) {
            printf("stopped ");
            break;
        }
    }
    print(faasm_fetch_collect(handle));
}

static void count_body(int handle, long long to_send)
{
    const struct faasm_fetch_event events[] = {
        {handle, FAASM_FETCH_READABLE},
        {handle, FAASM_FETCH_WRITABLE},
    };
    long long received = 0;
    int count = 1;
    while (count > 0) {
        if (to_send > 0 && faasm_fetch_poll(events, 2, -1) == 1) {
            count = (int)faasm_fetch_write(handle, block, next_size(to_send));
            if ((to_send -= count) == 0)
                faasm_fetch_finish(handle);
        } else if ((count = faasm_fetch_read(handle, block, sizeof block)) > 0) {
            received += count;
        }
    }
    printf("%d %lld\n", count, received);
}

static void race(struct faasm_fetch_request request, char **urls, int count)
{
    int handles[count], first;
    for (int i = 0; i < count; i++) {
        request.url = urls[i];
        handles[i] = faasm_fetch_start(&request);
    }
    while ((first = faasm_fetch_await_any(handles, count, 1000 * 60)) >= 0) {
        print(faasm_fetch_collect(handles[first]));
        handles[first] = -1;
    }
}

static void exhaust(const struct faasm_fetch_request *request)
{
    int opened = 0, handle;
    while ((handle = faasm_fetch_start(request)) >= 0)
        opened++;
    printf("%d ", opened);
    print(faasm_fetch_collect(handle));
    const int first = 0;
    printf("%d ", faasm_fetch_await_any(&first, 1, 1));
    printf("%d ", faasm_fetch_close(first));
    printf("%d ", faasm_fetch_close(first));
    printf("%d\n", faasm_fetch_start(request));
}

int main(int argc, char **argv)
{
    const char *headers[16] = {0};
    struct faasm_fetch_request request = {.headers = headers};
    int mode = 0, header_count = 0;
    long long size = 0;
    for (int option; (option = getopt(argc, argv, "X:H:d:b:t:r:l:s:e:nzicam")) != -1;) {
        switch (option) {
        case 'X': request.method = optarg; break;
        case 'H': headers[header_count++] = optarg; break;
        case 'd': request.body = optarg, request.body_len = strlen(optarg); break;
        case 'b': request.body = calloc(request.body_len = atoi(optarg), 1); break;
        case 't': request.timeout_ms = atoi(optarg); break;
        case 'r': request.max_redirects = atoi(optarg); break;
        case 'l': request.stream_len = atoll(optarg); break;
        case 'n': request.flags |= FAASM_FETCH_NO_REDIRECT; break;
        case 'z': request.flags |= FAASM_FETCH_DECOMPRESS; break;
        case 'i': shows_head = 1; break;
        case 's':
        case 'e': request.flags |= FAASM_FETCH_STREAM, size = atoll(optarg), mode = option; break;
        default: mode = option;
        }
    }
    request.url = argv[optind];
    if (mode == 's')
        stream(faasm_fetch_start(&request), size);
    else if (mode == 'e' || mode == 'c')
        count_body(faasm_fetch_start(&request), size);
    else if (mode == 'a')
        race(request, argv + optind, argc - optind);
    else if (mode == 'm')
        exhaust(&request);
    else
        for (; (request.url = argv[optind]); optind++)
            print(faasm_fetch_send(&request));
    return 0;
}
