// The HTTP client of faasm/fetch.h, over the host's imports.
#include <faasm.h>
#include <faasm/fetch.h>
#include <faasm/host_types.h>

#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "imports.h"

enum {
    DEFAULT_REDIRECTS = 10,
    MAX_EVENTS = 256,
    // Most responses of APIs fit without growing the buffer.
    FIRST_CAPACITY = 4096,
};

// What http_info returns.
enum { INFO_HEADERS, INFO_URL, INFO_ERROR };

struct host_request {
    uint32_t method, method_len;
    uint32_t url, url_len;
    uint32_t headers, headers_len;
    uint32_t body, body_len;
    uint32_t flags;
    uint32_t max_redirects;
    int64_t stream_len;
    int64_t timeout_ms;
};
_Static_assert(sizeof(struct host_request) == 56, "the host reads this layout");

FAASM_IMPORT("http_start") int32_t host_http_start(const struct host_request *request);
FAASM_IMPORT("http_write") int32_t host_http_write(int32_t handle, const void *data, size_t len);
FAASM_IMPORT("http_finish") int32_t host_http_finish(int32_t handle);
FAASM_IMPORT("http_response") int32_t host_http_response(int32_t handle);
FAASM_IMPORT("http_info") int32_t host_http_info(int32_t handle, int what, void *into, size_t len);
FAASM_IMPORT("http_read") int32_t host_http_read(int32_t handle, void *into, size_t len);
FAASM_IMPORT("http_poll")
int32_t host_http_poll(const struct faasm_fetch_event *events, size_t count, int64_t ms);
FAASM_IMPORT("http_close") int32_t host_http_close(int32_t handle);

// A response with the allocations that its fields point into.
struct owned_response {
    struct faasm_fetch_response response;
    char *error, *url, *header_text, *body;
    struct faasm_fetch_field *fields;
};

static char empty[1];
static const struct faasm_fetch_field no_fields[1];
static const char NO_MEMORY[] =
    "there is not enough memory for the request or its response; stream the body, or raise "
    "--memory when uploading";

// Returned when not even a response can be allocated.
static struct faasm_fetch_response out_of_memory = {
    .status = FAASM_ENOMEM, .error = NO_MEMORY, .url = empty, .headers = no_fields, .body = empty,
};

// Converts "Name: value" lines to the host's format. A line without a colon gets an empty name,
// which the host rejects.
static char *encode_headers(const char *const *lines, size_t *len)
{
    size_t capacity = 1;
    for (size_t i = 0; lines && lines[i]; i++)
        if (__builtin_add_overflow(capacity, strlen(lines[i]) + 2, &capacity))
            return NULL;
    char *encoded = malloc(capacity), *end = encoded;
    if (!encoded)
        return NULL;
    for (size_t i = 0; lines && lines[i]; i++) {
        const char *colon = strchr(lines[i], ':');
        const size_t name_len = colon ? (size_t)(colon - lines[i]) : 0;
        memcpy(end, lines[i], name_len);
        end[name_len] = '\0';
        const char *value = colon ? colon + 1 + strspn(colon + 1, " \t") : "";
        end = stpcpy(end + name_len + 1, value) + 1;
    }
    *len = (size_t)(end - encoded);
    return encoded;
}

int faasm_fetch_start(const struct faasm_fetch_request *request)
{
    const char *const method = request->method ? request->method : "GET";
    const char *const url = request->url ? request->url : "";
    struct host_request raw = {
        .method = __faasm_address(method),
        .method_len = __faasm_length(strlen(method)),
        .url = __faasm_address(url),
        .url_len = __faasm_length(strlen(url)),
        .body = __faasm_address(request->body),
        .body_len = __faasm_length(request->body_len),
        .flags = request->flags & ~FAASM_FETCH_NO_REDIRECT,
        .max_redirects = request->max_redirects ? request->max_redirects : DEFAULT_REDIRECTS,
        .stream_len = request->stream_len ? (int64_t)request->stream_len : -1,
        .timeout_ms = request->timeout_ms,
    };
    if (request->flags & FAASM_FETCH_NO_REDIRECT)
        raw.max_redirects = 0;
    size_t headers_len;
    char *headers = encode_headers(request->headers, &headers_len);
    if (!headers)
        return FAASM_ENOMEM;
    raw.headers = __faasm_address(headers);
    raw.headers_len = __faasm_length(headers_len);
    const int handle = host_http_start(&raw);
    free(headers);
    return handle;
}

int64_t faasm_fetch_write(int handle, const void *data, size_t len)
{
    if (handle < 0)
        return handle;
    size_t written = 0;
    while (written < len) {
        const int count = host_http_write(handle, (const char *)data + written, len - written);
        if (count < 0)
            return count;
        if (count == 0)
            break;
        written += (size_t)count;
    }
    return (int64_t)written;
}

int faasm_fetch_finish(int handle)
{
    return handle < 0 ? handle : host_http_finish(handle);
}

int faasm_fetch_read(int handle, void *buffer, size_t capacity)
{
    return handle < 0 ? handle : host_http_read(handle, buffer, capacity);
}

int faasm_fetch_poll(const struct faasm_fetch_event *events, size_t count, int64_t ms)
{
    return host_http_poll(events, count, ms);
}

int faasm_fetch_await_any(const int *handles, size_t count, int64_t ms)
{
    struct faasm_fetch_event events[MAX_EVENTS];
    size_t indexes[MAX_EVENTS], used = 0;
    for (size_t i = 0; i < count; i++) {
        if (handles[i] < 0)
            continue;
        if (used == MAX_EVENTS)
            return FAASM_EINVAL;
        indexes[used] = i;
        events[used++] = (struct faasm_fetch_event){handles[i], FAASM_FETCH_RESPONDED};
    }
    const int ready = host_http_poll(events, used, ms);
    return ready < 0 ? ready : (int)indexes[ready];
}

int faasm_fetch_close(int handle)
{
    return host_http_close(handle);
}

// Returns a NUL-terminated copy of a request's information, or NULL if there is no memory.
static char *read_info(int handle, int what, size_t *len)
{
    const int size = host_http_info(handle, what, NULL, 0);
    *len = size < 0 ? 0 : (size_t)size;
    char *text = calloc(*len + 1, 1);
    // Another thread may have closed the request since the first call.
    if (text && *len > 0 && host_http_info(handle, what, text, *len) < 0)
        *len = 0;
    return text;
}

char *faasm_fetch_error(int handle)
{
    if (handle == FAASM_ELIMIT)
        return strdup("the call has too many open requests; close finished ones");
    if (handle == FAASM_ENOMEM)
        return strdup(NO_MEMORY);
    if (host_http_info(handle, INFO_ERROR, NULL, 0) < 0)
        return strdup("the request is closed, or its handle is invalid");
    size_t len;
    return read_info(handle, INFO_ERROR, &len);
}

static void set_failure(struct owned_response *owned, int handle, int code)
{
    owned->error = code == FAASM_ENOMEM ? NULL : faasm_fetch_error(handle);
    owned->response.status = code;
    owned->response.error = owned->error ? owned->error : NO_MEMORY;
}

// Fills in the URL and the headers. Returns 0 or FAASM_ENOMEM.
static int read_head(struct owned_response *owned, int handle)
{
    size_t len, strings = 0;
    owned->url = read_info(handle, INFO_URL, &len);
    owned->header_text = read_info(handle, INFO_HEADERS, &len);
    if (!owned->url || !owned->header_text)
        return FAASM_ENOMEM;
    for (size_t i = 0; i < len; i++)
        strings += owned->header_text[i] == '\0';
    owned->fields = calloc(strings / 2 + 1, sizeof *owned->fields);
    if (!owned->fields)
        return FAASM_ENOMEM;
    const char *next = owned->header_text;
    for (size_t i = 0; i < strings / 2; i++) {
        const char *value = next + strlen(next) + 1;
        owned->fields[i] = (struct faasm_fetch_field){next, value};
        next = value + strlen(value) + 1;
    }
    owned->response.url = owned->url;
    owned->response.headers = owned->fields;
    owned->response.header_count = strings / 2;
    return 0;
}

// Reads the rest of the body. Returns 0 or an error code.
static int read_body(struct owned_response *owned, int handle)
{
    size_t capacity = 0, *len = &owned->response.body_len;
    for (;;) {
        if (*len == capacity) {
            // Growing by half wastes less of a function's limited memory than doubling.
            if (__builtin_add_overflow(capacity, capacity / 2 + FIRST_CAPACITY, &capacity) ||
                capacity == SIZE_MAX)
                return FAASM_ENOMEM;
            char *grown = realloc(owned->body, capacity + 1);
            if (!grown)
                return FAASM_ENOMEM;
            owned->response.body = owned->body = grown;
        }
        const int count = host_http_read(handle, owned->body + *len, capacity - *len);
        *len += count > 0 ? (size_t)count : 0;
        owned->body[*len] = '\0';
        if (count <= 0)
            return count;
    }
}

struct faasm_fetch_response *faasm_fetch_head(int handle)
{
    struct owned_response *owned = calloc(1, sizeof *owned);
    if (!owned)
        return &out_of_memory;
    const int status = handle < 0 ? handle : host_http_response(handle);
    owned->response = (struct faasm_fetch_response){
        .status = status, .error = empty, .url = empty, .headers = no_fields, .body = empty,
    };
    const int code = status < 0 ? status : read_head(owned, handle);
    if (code < 0)
        set_failure(owned, handle, code);
    return &owned->response;
}

struct faasm_fetch_response *faasm_fetch_collect(int handle)
{
    // A failure to finish fails the request, so the following calls report it.
    faasm_fetch_finish(handle);
    struct faasm_fetch_response *response = faasm_fetch_head(handle);
    if (response->status >= 0) {
        struct owned_response *owned = (struct owned_response *)response;
        const int code = read_body(owned, handle);
        if (code < 0)
            set_failure(owned, handle, code);
    }
    faasm_fetch_close(handle);
    return response;
}

struct faasm_fetch_response *faasm_fetch_send(const struct faasm_fetch_request *request)
{
    return faasm_fetch_collect(faasm_fetch_start(request));
}

struct faasm_fetch_response *faasm_fetch(const char *method, const char *url,
                                         const char *const *headers, const void *body,
                                         size_t body_len)
{
    const struct faasm_fetch_request request = {
        .method = method, .url = url, .headers = headers, .body = body, .body_len = body_len,
    };
    return faasm_fetch_send(&request);
}

const char *faasm_fetch_header(const struct faasm_fetch_response *response, const char *name)
{
    for (size_t i = 0; i < response->header_count; i++)
        if (strcasecmp(response->headers[i].name, name) == 0)
            return response->headers[i].value;
    return NULL;
}

void faasm_fetch_free(struct faasm_fetch_response *response)
{
    if (!response || response == &out_of_memory)
        return;
    struct owned_response *owned = (struct owned_response *)response;
    free(owned->error);
    free(owned->url);
    free(owned->header_text);
    free(owned->fields);
    free(owned->body);
    free(owned);
}
