// Writes the response of a web endpoint to stdout, in the format of CGI.
#include <faasm.h>

#include <stdbool.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>
#include <wasi/api.h>

#include "snapshot.h"

static bool has_begun;
// Set by the first output of the response.
static bool is_buffered;

static bool is_token(const char *name)
{
    static const char allowed[] =
        "!#$%&'*+-.^_`|~0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    return name != NULL && *name != '\0' && name[strspn(name, allowed)] == '\0';
}

// Whether an optional text can be written as the rest of a line.
static bool is_field_value(const char *value)
{
    for (; value != NULL && *value != '\0'; ++value) {
        if (((unsigned char)*value < ' ' && *value != '\t') || *value == 0x7f)
            return false;
    }
    return true;
}

// Writes a line of the headers or of an event, unless its value is NULL. Errors stay in the stream
// for `stream_status`. This file avoids printf, so that an endpoint need not link it.
static void write_field(const char *name, const char *value)
{
    if (value == NULL)
        return;
    fputs(name, stdout);
    fputs(": ", stdout);
    fputs(value, stdout);
    fputc('\n', stdout);
}

static void write_number_field(const char *name, size_t number)
{
    char digits[sizeof "18446744073709551615"] = {0};
    char *first = digits + sizeof digits - 1;
    do {
        *--first = (char)('0' + number % 10);
    } while ((number /= 10) > 0);
    write_field(name, first);
}

static int stream_status(void)
{
    return ferror(stdout) ? FAASM_EIO : 0;
}

// stdout starts line-buffered, which would send the first header in a write of its own.
static void buffer_fully(void)
{
    if (!is_buffered)
        setvbuf(stdout, NULL, _IOFBF, BUFSIZ);
    is_buffered = true;
}

int faasm_response_header(const char *name, const char *value)
{
    if (has_begun || !is_token(name) || strcasecmp(name, "Status") == 0 || value == NULL ||
        !is_field_value(value))
        return FAASM_EINVAL;
    buffer_fully();
    write_field(name, value);
    return stream_status();
}

static bool can_begin(int status, const char *content_type)
{
    return !has_begun && status >= 200 && status <= 599 && is_field_value(content_type);
}

int faasm_response_begin(int status, const char *content_type)
{
    if (!can_begin(status, content_type))
        return FAASM_EINVAL;
    has_begun = true;
    buffer_fully();
    write_number_field("Status", (size_t)status);
    write_field("Content-Type", content_type);
    fputc('\n', stdout);
    return stream_status();
}

int faasm_response_send(int status, const char *content_type, const void *body, size_t len)
{
    if (!can_begin(status, content_type) || (body == NULL && len > 0))
        return FAASM_EINVAL;
    buffer_fully();
    // These two responses have no body (RFC 9110, section 8.6).
    if (status != 204 && status != 304)
        write_number_field("Content-Length", len);
    faasm_response_begin(status, content_type);
    if (len > 0)
        fwrite(body, 1, len, stdout);
    return faasm_response_flush();
}

// Does not block, because stdout is always reported as writable or as broken.
static int has_client_left(void)
{
    const __wasi_subscription_t output = {.u = {.tag = __WASI_EVENTTYPE_FD_WRITE, .u.fd_write = {fileno(stdout)}}};
    __wasi_event_t event;
    __wasi_size_t count;
    return __wasi_poll_oneoff(&output, &event, 1, &count) == 0 && event.error == __WASI_ERRNO_PIPE;
}

int faasm_response_flush(void)
{
    fflush(stdout);
    return stream_status();
}

int faasm_response_event(const char *name, const char *id, const char *data)
{
    if (data == NULL || !is_field_value(name) || !is_field_value(id))
        return FAASM_EINVAL;
    if (!has_begun) {
        faasm_response_header("Cache-Control", "no-cache");
        faasm_response_begin(200, "text/event-stream");
    }
    write_field("event", name);
    write_field("id", id);
    // CR, LF and CRLF all end a line of an event stream.
    for (;;) {
        const size_t len = strcspn(data, "\r\n");
        fputs("data: ", stdout);
        fwrite(data, 1, len, stdout);
        fputc('\n', stdout);
        data += len;
        if (*data == '\0')
            break;
        data += data[0] == '\r' && data[1] == '\n' ? 2 : 1;
    }
    fputc('\n', stdout);
    const int flushed = faasm_response_flush();
    return has_client_left() ? FAASM_EIO : flushed;
}

// The output of the initialization goes to its log, so no client would receive it.
void faasm_prepare_response(void)
{
    if (is_buffered)
        faasm_reject_snapshot("an HTTP response started");
}
