// An endpoint that uses every C helper. endpoint.rs implements the same routes, up to /truncated. The
// remaining ones make this the service for the tests of the clients.
#include <faasm.h>

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static const char *or_none(const char *text)
{
    return text != NULL ? text : "none";
}

static int describe_request(void)
{
    const char *body = (const char *)faasm_request_body(NULL);
    faasm_response_begin(201, "text/plain");
    printf("%s %s\n", faasm_request_method(), faasm_request_path());
    for (const struct faasm_parameter *it = faasm_request_parameters(); it->name != NULL; ++it)
        printf("[%s=%s]", it->name, it->value);
    printf("\n%s %s\n", or_none(faasm_request_query("a")), or_none(faasm_request_query("missing")));
    printf("%s %s %s\n", or_none(faasm_request_header("x-NOTE")), or_none(faasm_request_header("x-not")),
           or_none(faasm_request_header("content-type")));
    printf("%s %s\n", or_none(faasm_request_cookie("id")), or_none(faasm_request_cookie("i")));
    return printf("%s", body) < 0;
}

static int compare_variables(void)
{
    setenv("HTTP_ASSIGNED", "variable", 1);
    assert((faasm_request_cookie("id") != NULL) == (faasm_request_header("Cookie") != NULL));
    faasm_response_begin(200, "text/plain");
    const char *const names[] = {"Password", "Assigned", "Content-Type", "Cookie"};
    for (size_t i = 0; i < sizeof names / sizeof *names; ++i)
        printf("%s ", or_none(faasm_request_header(names[i])));
    return fputs(getenv("HTTP_PASSWORD"), stdout) < 0;
}

static int log_in(void)
{
    faasm_response_header("Set-Cookie", "id=a=1; HttpOnly");
    faasm_response_header("Set-Cookie", "theme=dark; Expires=Fri, 01 Jan 2100 00:00:00 GMT");
    faasm_response_header("Location", "page");
    return faasm_response_send(303, NULL, NULL, 0);
}

static int show_page(void)
{
    faasm_response_begin(200, "text/html");
    return printf("<h1>%s %s</h1>", or_none(faasm_request_cookie("id")),
                  or_none(faasm_request_cookie("theme"))) < 0;
}

// The first stream ends. The resumed one stays open, so its event arrives only if it is flushed.
static int send_events(void)
{
    const char *last = faasm_request_header("Last-Event-ID");
    assert(faasm_response_event("a\ndata: injected", NULL, "") == FAASM_EINVAL);
    if (last == NULL)
        return faasm_response_event("first", "7", "one\r\ntwo\rthree\n");
    faasm_response_event(NULL, NULL, last);
    return (int)sleep(600);
}

static int tick_until_disconnected(void)
{
    while (faasm_response_event(NULL, NULL, "tick") == 0)
        usleep(10 * 1000);
    return 0;
}

static int echo(void)
{
    faasm_response_header("X-Length", or_none(faasm_request_header("Content-Length")));
    size_t len;
    const uint8_t *body = faasm_request_body(&len);
    return faasm_response_send(200, faasm_request_header("Content-Type"), body, len);
}

static int truncate_response(void)
{
    faasm_response_begin(200, "text/plain");
    fputs("part", stdout);
    faasm_response_flush();
    usleep(200 * 1000);
    abort();
}

static int check_invalid_arguments(void)
{
    assert(faasm_response_header("X-A", "1\r\nX-B: 2") == FAASM_EINVAL);
    assert(faasm_response_header("X-A: 1\nX-B", "2") == FAASM_EINVAL);
    assert(faasm_response_header("", "1") == FAASM_EINVAL);
    assert(faasm_response_header("status", "500") == FAASM_EINVAL);
    assert(faasm_response_send(200, "text/plain\n\nbody", "", 0) == FAASM_EINVAL);
    assert(faasm_response_begin(101, NULL) == FAASM_EINVAL);
    const struct faasm_parameter *form = faasm_parse_form("a%00b=c%00d&e=%4", 16);
    assert(form[0].name_len == 3 && form[0].value_len == 3 && form[2].name == NULL);
    assert(faasm_find_parameter(form, "a") == NULL);
    assert(strcmp(faasm_find_parameter(form, "e"), "%4") == 0);
    assert(faasm_response_begin(200, NULL) == 0);
    assert(faasm_response_header("X-Late", "1") == FAASM_EINVAL);
    assert(faasm_response_send(200, NULL, "x", 1) == FAASM_EINVAL);
    return fputs("checked", stdout) < 0;
}

// Keys and messages of every length around the boundaries of blocks.
static int print_macs(void)
{
    uint8_t bytes[200], mac[FAASM_HMAC_SHA256_SIZE];
    char hex[2 * sizeof mac + 1];
    for (size_t i = 0; i < sizeof bytes; ++i)
        bytes[i] = (uint8_t)(255 - i);
    faasm_response_begin(200, "text/plain");
    for (size_t len = 0; len <= sizeof bytes; ++len) {
        faasm_hmac_sha256(bytes, sizeof bytes - len, bytes, len, mac);
        for (size_t i = 0; i < sizeof mac; ++i)
            sprintf(hex + 2 * i, i % 2 == 0 ? "%02x" : "%02X", mac[i]);
        puts(hex);
        assert(faasm_hmac_sha256_matches(bytes, sizeof bytes - len, bytes, len, hex));
        hex[len % 64] = len % 3 == 0 ? '\0' : hex[len % 64] == '0' ? '1' : '0';
        assert(!faasm_hmac_sha256_matches(bytes, sizeof bytes - len, bytes, len, hex));
    }
    return 0;
}

static int store_body(void)
{
    size_t len;
    const uint8_t *body = faasm_request_body(&len);
    assert(set_state("stored", body, len) == 0 && push_state("stored") == 0);
    return faasm_response_send(204, NULL, NULL, 0);
}

static int hang(void)
{
    return (int)sleep(600);
}

int main(void)
{
    static const struct {
        const char *path;
        int (*handle)(void);
    } routes[] = {
        {"/login", log_in},     {"/page", show_page},
        {"/events", send_events}, {"/echo", echo},
        {"/truncated", truncate_response}, {"/invalid", check_invalid_arguments},
        {"/macs", print_macs},  {"/store", store_body},
        {"/hang", hang},        {"/variables", compare_variables},
        {"/ticks", tick_until_disconnected},
    };
    for (size_t i = 0; i < sizeof routes / sizeof *routes; ++i) {
        if (strcmp(faasm_request_path(), routes[i].path) == 0)
            return routes[i].handle() != 0;
    }
    if (strcmp(faasm_request_path(), "/fail") == 0)
        abort();
    return describe_request();
}
