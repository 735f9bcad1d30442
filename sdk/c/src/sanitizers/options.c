// Parses ASAN_OPTIONS and UBSAN_OPTIONS.
#include <stdlib.h>
#include <string.h>
#include <wasi/api.h>

#include "common.h"

#define SEPARATORS ":, \t\n"

// Options of compiler-rt that ask for what this runtime does anyway, or that only affect the appearance.
static const char *const harmless[] = {
    "color",         "disable_coredump", "external_symbolizer_path", "fast_unwind_on_malloc",
    "handle_segv",   "print_legend",     "print_summary",            "replace_intrin",
    "replace_str",   "strict_memcmp",    "symbolize",                "verbosity"};

static bool equals(const char *text, size_t length, const char *word)
{
    return strlen(word) == length && strncmp(text, word, length) == 0;
}

static bool parse_value(const char *text, size_t length, int *value)
{
    if (equals(text, length, "true") || equals(text, length, "yes")) {
        *value = 1;
        return true;
    }
    if (equals(text, length, "false") || equals(text, length, "no")) {
        *value = 0;
        return true;
    }
    char *end;
    const long number = strtol(text, &end, 10);
    if (length == 0 || end != text + length || number < 0)
        return false;
    *value = number;
    return true;
}

// Returns whether a setting of the form NAME=VALUE is in effect.
static bool apply(const char *setting, size_t length, const struct Option *options)
{
    const size_t name_length = strcspn(setting, "=");
    if (name_length >= length)
        return false;
    const char *const text = setting + name_length + 1;
    const size_t text_length = length - name_length - 1;
    for (const struct Option *option = options; option->name != NULL; option++) {
        if (equals(setting, name_length, option->name))
            return parse_value(text, text_length, option->value);
    }
    for (size_t index = 0; index < COUNT(harmless); index++) {
        if (equals(setting, name_length, harmless[index]))
            return true;
    }
    // A feature that does not exist is already turned off.
    int value;
    return parse_value(text, text_length, &value) && value == 0;
}

static void parse(const char *variable, const char *text, const struct Option *options)
{
    for (text += strspn(text, SEPARATORS); *text != '\0'; text += strspn(text, SEPARATORS)) {
        const size_t length = strcspn(text, SEPARATORS);
        if (!apply(text, length, options)) {
            faasm_sanitizer_begin_report();
            faasm_sanitizer_print("WARNING: %s: %.*s is not supported, and is ignored\n", variable, (int)length, text);
            faasm_sanitizer_end_report();
        }
        text += length;
    }
}

// The libc's getenv would call malloc, which needs the options.
void faasm_sanitizer_read_options(const char *variable, const char *defaults, const struct Option *options)
{
    if (defaults != NULL)
        parse(variable, defaults, options);
    size_t count;
    size_t bytes;
    if (__wasi_environ_sizes_get(&count, &bytes) != 0 || count == 0)
        return;
    char *entries[count];
    char texts[bytes];
    if (__wasi_environ_get((uint8_t **)entries, (uint8_t *)texts) != 0)
        return;
    const size_t length = strlen(variable);
    for (size_t index = 0; index < count; index++) {
        if (strncmp(entries[index], variable, length) == 0 && entries[index][length] == '=')
            parse(variable, entries[index] + length + 1, options);
    }
}
