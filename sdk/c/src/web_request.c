// Reads the request of a web endpoint from the CGI variables and stdin.
#include <faasm.h>

#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <wasi/api.h>

#include "imports.h"
#include "snapshot.h"

// The variable in which the node lists the names of the request's variables.
static const char REQUEST_INDEX[] = "FAASM_REQUEST";
// Precedes the name of a request's variable if the function has one of the same name.
static const char SHADOWED_PREFIX[] = "FAASM_REQUEST_";

// The initial capacity for a body. It doubles as needed.
enum { FIRST_BODY_CAPACITY = 4096 };

static const char *variable_or(const char *name, const char *fallback)
{
    const char *value = getenv(name);
    return value != NULL && *value != '\0' ? value : fallback;
}

const char *faasm_request_method(void)
{
    return variable_or("REQUEST_METHOD", "");
}

const char *faasm_request_path(void)
{
    return variable_or("PATH_INFO", "/");
}

// Returns the value of a variable in a list. The name follows the prefix, and may be spelled as a header.
static const char *find_variable(char **list, const char *prefix, const char *name)
{
    const size_t prefix_len = strlen(prefix);
    for (; *list != NULL; ++list) {
        if (strncmp(*list, prefix, prefix_len) != 0)
            continue;
        const char *variable = *list + prefix_len, *wanted = name;
        while (*wanted != '\0' && *variable == (*wanted == '-' ? '_' : toupper((unsigned char)*wanted)))
            ++variable, ++wanted;
        if (*wanted == '\0' && *variable == '=')
            return variable + 1;
    }
    return NULL;
}

// Returns the request's variables in one allocation. They come from the host, because `environ` also has
// what the program has set.
static char **read_request_variables(void)
{
    __wasi_size_t count, size;
    char **list = __wasi_environ_sizes_get(&count, &size) == 0 ? malloc((count + 1) * sizeof *list + size) : NULL;
    if (list == NULL || __wasi_environ_get((uint8_t **)list, (uint8_t *)(list + count + 1)) != 0) {
        // Returning NULL would tell the caller that a header is absent.
        fputs("failed to read the request's headers\n", stderr);
        abort();
    }
    list[count] = NULL;
    const char *names = find_variable(list, "", REQUEST_INDEX);
    // A node of version 0.3 provides no index.
    if (names == NULL && find_variable(list, "", "REQUEST_METHOD") != NULL)
        return list;
    // The index is in the order of the environment.
    char **kept = list;
    for (char **entry = list; names != NULL && *entry != NULL; ++entry) {
        const size_t len = strcspn(names, " "), prefix_len = sizeof SHADOWED_PREFIX - 1;
        if (strncmp(*entry, names, len) == 0 && (*entry)[len] == '=') {
            *kept++ = *entry + (strncmp(names, SHADOWED_PREFIX, prefix_len) == 0 ? prefix_len : 0);
            names += len + (names[len] == ' ');
        }
    }
    *kept = NULL;
    return list;
}

static char **variables;

// Threads may race to read the variables; the first result is kept.
static char **request_variables(void)
{
    char **cached = __atomic_load_n(&variables, __ATOMIC_ACQUIRE);
    if (cached != NULL)
        return cached;
    char **list = read_request_variables();
    if (__atomic_compare_exchange_n(&variables, &cached, list, 0, __ATOMIC_ACQ_REL, __ATOMIC_ACQUIRE))
        return list;
    free(list);
    return cached;
}

const char *faasm_request_header(const char *name)
{
    char **const list = request_variables();
    const int is_length = strcasecmp(name, "Content-Length") == 0;
    if (!is_length && strcasecmp(name, "Content-Type") != 0)
        return find_variable(list, "HTTP_", name);
    // For a body that is still arriving in chunks, CONTENT_LENGTH is only an upper bound.
    if (is_length && find_variable(list, "HTTP_", "Transfer-Encoding") != NULL)
        return NULL;
    const char *value = find_variable(list, "", name);
    return value != NULL && *value != '\0' ? value : NULL;
}

static int hex_value(char digit)
{
    return digit <= '9' ? digit - '0' : (digit | 0x20) - 'a' + 10;
}

// Decodes a name or value in place, and returns its new length. As in the WHATWG URL standard, an
// invalid escape stays as it is.
static size_t decode(char *text, size_t len)
{
    size_t decoded = 0;
    for (size_t at = 0; at < len; ++at) {
        if (text[at] == '%' && len - at > 2 && isxdigit((unsigned char)text[at + 1]) &&
            isxdigit((unsigned char)text[at + 2])) {
            text[decoded++] = (char)(hex_value(text[at + 1]) << 4 | hex_value(text[at + 2]));
            at += 2;
        } else {
            text[decoded++] = text[at] == '+' ? ' ' : text[at];
        }
    }
    return decoded;
}

// Removes surrounding white space in place, and returns the new length.
static size_t trim(char *text, size_t len)
{
    size_t start = 0;
    while (start < len && isblank((unsigned char)text[start]))
        ++start;
    while (len > start && isblank((unsigned char)text[len - 1]))
        --len;
    memmove(text, text + start, len - start);
    return len - start;
}

// Splits a list of name=value pairs, and applies `convert` to each name and value. The result is one
// allocation: the entries, followed by their text.
static struct faasm_parameter *parse_pairs(const char *source, size_t len, char separator,
                                           size_t (*convert)(char *, size_t))
{
    uint64_t capacity = 2;
    for (size_t at = 0; at < len; ++at)
        capacity += source[at] == separator;
    const uint64_t size = capacity * sizeof(struct faasm_parameter) + len + 1;
    struct faasm_parameter *pairs = size < SIZE_MAX ? malloc((size_t)size) : NULL;
    if (pairs == NULL)
        return faasm_failed(FAASM_ENOMEM);
    char *text = (char *)(pairs + capacity), *const text_end = text + len;
    if (len > 0)
        memcpy(text, source, len);
    *text_end = separator;

    struct faasm_parameter *pair = pairs;
    for (char *end; text < text_end; text = end + 1) {
        end = memchr(text, separator, (size_t)(text_end - text) + 1);
        if (end == text)
            continue;
        char *equals = memchr(text, '=', (size_t)(end - text));
        char *value = equals != NULL ? equals + 1 : end;
        const size_t name_len = convert(text, (size_t)((equals != NULL ? equals : end) - text));
        const size_t value_len = convert(value, (size_t)(end - value));
        text[name_len] = value[value_len] = '\0';
        *pair++ = (struct faasm_parameter){text, value, name_len, value_len};
    }
    *pair = (struct faasm_parameter){0};
    return pairs;
}

struct faasm_parameter *faasm_parse_form(const void *form, size_t len)
{
    return parse_pairs(form, len, '&', decode);
}

const char *faasm_find_parameter(const struct faasm_parameter *parameters, const char *name)
{
    const size_t len = strlen(name);
    for (; parameters->name != NULL; ++parameters) {
        if (parameters->name_len == len && memcmp(parameters->name, name, len) == 0)
            return parameters->value;
    }
    return NULL;
}

// Parses a text, or NULL, at its first use. Threads may race to do so; the first result is kept.
static const struct faasm_parameter *parse_once(struct faasm_parameter **cache, const char *text,
                                                char separator, size_t (*convert)(char *, size_t))
{
    struct faasm_parameter *cached = __atomic_load_n(cache, __ATOMIC_ACQUIRE);
    if (cached != NULL)
        return cached;
    struct faasm_parameter *parsed = parse_pairs(text, text != NULL ? strlen(text) : 0, separator, convert);
    if (parsed == NULL) {
        // Returning NULL would tell the caller that a parameter is absent.
        fputs("out of memory while parsing the request\n", stderr);
        abort();
    }
    if (__atomic_compare_exchange_n(cache, &cached, parsed, 0, __ATOMIC_ACQ_REL, __ATOMIC_ACQUIRE))
        return parsed;
    free(parsed);
    return cached;
}

static struct faasm_parameter *parameters, *cookies;

// The lists are not freed, because the program may still point to them.
void faasm_prepare_request(void)
{
    parameters = cookies = NULL;
    variables = NULL;
}

const struct faasm_parameter *faasm_request_parameters(void)
{
    return parse_once(&parameters, getenv("QUERY_STRING"), '&', decode);
}

const char *faasm_request_query(const char *name)
{
    return faasm_find_parameter(faasm_request_parameters(), name);
}

const char *faasm_request_cookie(const char *name)
{
    return faasm_find_parameter(parse_once(&cookies, faasm_request_header("Cookie"), ';', trim), name);
}

uint8_t *faasm_request_body(size_t *len)
{
    uint8_t *body = NULL;
    size_t size = 0;
    for (size_t capacity = FIRST_BODY_CAPACITY;; capacity *= 2) {
        // A capacity that has overflowed is 0.
        uint8_t *larger = capacity > 0 ? realloc(body, capacity) : NULL;
        if (larger == NULL) {
            free(body);
            return faasm_failed(FAASM_ENOMEM);
        }
        body = larger;
        size += fread(body + size, 1, capacity - size, stdin);
        if (size < capacity)
            break;
    }
    if (ferror(stdin)) {
        free(body);
        return faasm_failed(FAASM_EIO);
    }
    body[size] = '\0';
    if (len != NULL)
        *len = size;
    return body;
}
