// The request and response of a web endpoint, which is a function uploaded with --http. faasm.h
// includes this file.
//
// The contract is CGI (RFC 3875): the request is in the environment and on stdin, and the response
// goes to stdout. Write log messages to stderr.
#ifndef FAASM_FAASM_WEB_H
#define FAASM_FAASM_WEB_H

#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

// --- The request ------------------------------------------------------------------------------
//
// Returned `const` data is valid until the call completes, and must not be freed.

// The method, such as "GET". Empty if this call does not serve an HTTP request.
const char *faasm_request_method(void);

// The percent-decoded path below the endpoint's URL, without the query. It starts with "/".
const char *faasm_request_path(void);

// The value of a header, or NULL if it is absent. The name is case-insensitive. The values of a
// repeated header are joined with commas. The function's variables and secrets are never headers.
const char *faasm_request_header(const char *name);

// The decoded value of the first query parameter with this name, or NULL if there is none.
const char *faasm_request_query(const char *name);

// The value of the first cookie with this name, as the client sent it, or NULL if there is none.
const char *faasm_request_cookie(const char *name);

// A decoded query parameter or form field. A NUL follows each string, which can also contain NULs.
struct faasm_parameter {
    const char *name, *value;
    size_t name_len, value_len;
};

// All query parameters in order, followed by an entry whose name is NULL.
const struct faasm_parameter *faasm_request_parameters(void);

// Decodes an application/x-www-form-urlencoded body. Returns its fields in order, followed by an
// entry whose name is NULL, in one allocation that the caller frees.
// Errors: NULL with FAASM_ENOMEM.
struct faasm_parameter *faasm_parse_form(const void *form, size_t len);

// The value of the first parameter with this name, or NULL if there is none.
const char *faasm_find_parameter(const struct faasm_parameter *parameters, const char *name);

// Reads the rest of the body into memory that the caller frees. A NUL follows it, which `*len` does
// not count. `len` may be NULL. To process a large body in pieces, read stdin instead.
// Errors: NULL with FAASM_ENOMEM; FAASM_EIO if the body could not be read completely.
uint8_t *faasm_request_body(size_t *len);

// --- The response -----------------------------------------------------------------------------
//
// Add any headers, then call either faasm_response_send or faasm_response_begin. These functions
// return 0, FAASM_EINVAL for an invalid argument or a call out of order, or FAASM_EIO. After
// FAASM_EINVAL, nothing has been written.

// Adds a header. Call it repeatedly for a repeated header, such as Set-Cookie. The name must be an
// HTTP token other than "Status", and the value may contain no control characters except tabs.
int faasm_response_header(const char *name, const char *value);

// Sends a complete response with a status from 200 to 599. `content_type` may be NULL.
int faasm_response_send(int status, const char *content_type, const void *body, size_t len);

// Completes the headers. Everything that is then written to stdout, for example with printf or
// fwrite, is the body. Writing blocks while the client is not reading.
int faasm_response_begin(int status, const char *content_type);

// Sends what stdout has buffered to the client.
int faasm_response_flush(void);

// Sends a server-sent event immediately. `data` may have several lines. `name` and `id` are single
// lines, or NULL. If the response has not begun, it begins as an uncached text/event-stream.
// With --on-disconnect finish, it returns FAASM_EIO once the client has disconnected.
int faasm_response_event(const char *name, const char *id, const char *data);

#ifdef __cplusplus
}
#endif

#endif
