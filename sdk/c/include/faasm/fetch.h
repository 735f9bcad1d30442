// Outgoing HTTP and HTTPS requests. `faasm.h` includes this header.
//
//     struct faasm_fetch_response *r = faasm_fetch("GET", "https://example.org/", NULL, NULL, 0);
//     if (r->status < 0)
//         fprintf(stderr, "%s\n", r->error);
//     else
//         fwrite(r->body, 1, r->body_len, stdout);
//     faasm_fetch_free(r);
//
// Each destination must be allowed with `faasm upload --net HOST:PORT`. Any thread may use any
// request. docs/guides/calling-http-services.md describes redirects, retries and certificates.
#ifndef FAASM_FETCH_H
#define FAASM_FETCH_H

#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

// A request fails with one of the following, or with a code from faasm.h: FAASM_EINVAL (the request
// or handle is invalid), FAASM_EPERM (no network rule allows it), FAASM_ETIMEDOUT, FAASM_ELIMIT
// (64 requests are open), FAASM_EQUOTA (the user has too many sockets), FAASM_ENOMEM, or
// FAASM_ECANCELLED (another thread closed it). A status such as 404 or 500 is not a failure.

// The host name could not be resolved.
#define FAASM_EDNS (-101)
// No connection could be established, so nothing was sent.
#define FAASM_ECONNECT (-102)
// The server's certificate was rejected, or TLS failed in another way.
#define FAASM_ETLS (-103)
// The response is not valid HTTP.
#define FAASM_EPROTOCOL (-104)
// The connection closed before the response was complete.
#define FAASM_ECLOSED (-105)
// There were too many redirects, or one had an invalid Location.
#define FAASM_EREDIRECT (-106)

// Stream the request body with faasm_fetch_write.
#define FAASM_FETCH_STREAM 1u
// Ask for gzip, and decompress the response.
#define FAASM_FETCH_DECOMPRESS 2u
// Return a redirect like any other response.
#define FAASM_FETCH_NO_REDIRECT 4u

// Every field but `url` may be zero.
struct faasm_fetch_request {
    // The default is GET.
    const char *method;
    const char *url;
    // Lines of the form "Name: value", followed by NULL.
    const char *const *headers;
    const void *body;
    size_t body_len;
    // A combination of the FAASM_FETCH_* flags above.
    unsigned flags;
    // The length of a streamed body. By default it is unknown, and the body is sent in chunks.
    uint64_t stream_len;
    // Limits the whole request, including the response body. The default is the call's deadline.
    int64_t timeout_ms;
    // The default is 10, and the maximum 50.
    unsigned max_redirects;
};

// One header of a response.
struct faasm_fetch_field {
    // In lower case.
    const char *name;
    const char *value;
};

// No pointer in a response is NULL. All are valid until faasm_fetch_free.
struct faasm_fetch_response {
    // The HTTP status, or a negative error code.
    int status;
    // The cause of a failure and its remedy; otherwise empty.
    const char *error;
    // The URL that responded, after any redirects.
    const char *url;
    // A repeated header has one entry for each value.
    const struct faasm_fetch_field *headers;
    size_t header_count;
    // Followed by a NUL that `body_len` does not count. After a failure, the part that arrived.
    char *body;
    size_t body_len;
};

// --- Whole responses ----------------------------------------------------------------------------

// Performs a request and reads its whole response. Never returns NULL. `headers` and `body` may be
// NULL.
struct faasm_fetch_response *faasm_fetch(const char *method, const char *url,
                                         const char *const *headers, const void *body,
                                         size_t body_len);

// Like faasm_fetch, with all options.
struct faasm_fetch_response *faasm_fetch_send(const struct faasm_fetch_request *request);

// Returns the first value of a header, or NULL. The name is case-insensitive.
const char *faasm_fetch_header(const struct faasm_fetch_response *response, const char *name);

// Frees a response, which may be NULL.
void faasm_fetch_free(struct faasm_fetch_response *response);

// --- Concurrent and streaming requests ----------------------------------------------------------

// Copies a request and starts it, without waiting. Returns a handle, which faasm_fetch_collect or
// faasm_fetch_close must release, or FAASM_ELIMIT or FAASM_ENOMEM. The functions below report all
// other failures. If they are given an error code instead of a handle, they report that.
int faasm_fetch_start(const struct faasm_fetch_request *request);

// Finishes the request body, reads the rest of the response, and closes the request. Never returns
// NULL.
struct faasm_fetch_response *faasm_fetch_collect(int handle);

// Appends to a streamed body, waiting while the server is slower. Returns `len` or an error code.
// A smaller count means that the server has already responded and takes no more.
int64_t faasm_fetch_write(int handle, const void *data, size_t len);

// Ends a streamed body. Returns 0 or an error code.
int faasm_fetch_finish(int handle);

// Waits for the status and headers, and returns them without the body. Never returns NULL. It does
// not finish a streamed body, so call faasm_fetch_finish first unless the server responds earlier.
struct faasm_fetch_response *faasm_fetch_head(int handle);

// Waits for some of the response body. Returns the number of bytes, 0 at the end, or an error code.
// A truncated body is an error.
int faasm_fetch_read(int handle, void *buffer, size_t capacity);

// Returns the message of a failed request, which is otherwise empty. The caller frees it. Returns
// NULL if there is no memory.
char *faasm_fetch_error(int handle);

// Waits until one of the requests has a response or has failed, and returns its index in `handles`.
// Negative entries are skipped. Returns FAASM_ETIMEDOUT after `ms` milliseconds, unless that is
// negative, and FAASM_EINVAL if there is no handle.
int faasm_fetch_await_any(const int *handles, size_t count, int64_t ms);

// The events of faasm_fetch_poll. After one, faasm_fetch_head, faasm_fetch_read, or
// faasm_fetch_write of up to 64 KiB, respectively, does not wait. A failure counts as all of them.
#define FAASM_FETCH_RESPONDED 0u
#define FAASM_FETCH_READABLE 1u
#define FAASM_FETCH_WRITABLE 2u

// A request, and the event that faasm_fetch_poll waits for on it.
struct faasm_fetch_event {
    int32_t handle;
    uint32_t event;
};

// Waits for the first of 1 to 256 events, and returns its index. `ms` is as for faasm_fetch_await_any.
int faasm_fetch_poll(const struct faasm_fetch_event *events, size_t count, int64_t ms);

// Releases a handle, and aborts its request unless it is complete. Returns 0 or FAASM_EINVAL.
int faasm_fetch_close(int handle);

#ifdef __cplusplus
}
#endif

#endif
