// Interprets the formats of the scanf family, with glibc's choices where C leaves any.
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <wchar.h>

#include "input.h"

// The first size of a string that is allocated for the modifier m, in characters.
#define INITIAL_ALLOCATION 32

enum Outcome { MATCHED, MATCHING_FAILURE, INPUT_FAILURE };

struct Directive {
    char conversion;
    enum LengthModifier length;
    size_t width;
    bool allocates;
    // Null if the assignment is suppressed.
    void *target;
    // For %[, a bit for each byte.
    uint32_t set[256 / 32];
};

// The target of %c, %s or %[.
struct Characters {
    void *memory;
    size_t count, capacity;
    bool is_wide;
};

int __faasm_refill_and_peek(struct Input *input)
{
    input->earlier += (size_t)(input->position - input->start);
    input->start = input->position;
    if (input->refill != NULL && input->refill(input))
        return *(input->start = input->position);
    input->refill = NULL;
    input->start = input->position;
    return EOF;
}

// Returns the next byte, or EOF.
static int skip_spaces(struct Input *input)
{
    int next;
    while (is_space(next = peek(input)))
        input->position++;
    return next;
}

// Parses what follows "%[". Returns the rest of the format, or null if the set is not closed.
static const char *parse_set(const char *format, uint32_t set[static 8])
{
    const bool is_inverted = *format == '^';
    const unsigned char *const first = (const unsigned char *)format + is_inverted, *next = first;
    memset(set, 0, 8 * sizeof *set);
    for (; *next != ']' || next == first; next++) {
        if (*next == '\0')
            return NULL;
        const bool is_range = *next == '-' && next != first && next[1] != ']' && next[-1] <= next[1];
        for (unsigned byte = is_range ? next[-1] : *next; byte <= next[is_range]; byte++)
            set[byte / 32] |= 1u << byte % 32;
    }
    for (int i = 0; i < 8 && is_inverted; i++)
        set[i] = ~set[i];
    return (const char *)next + 1;
}

static inline bool accepts(const struct Directive *directive, int byte)
{
    if (byte == EOF)
        return false;
    if (directive->conversion == 's')
        return !is_space(byte);
    return directive->conversion == 'c' || directive->set[byte / 32] >> byte % 32 & 1;
}

static bool resize(struct Characters *characters, size_t capacity)
{
    const size_t size = characters->is_wide ? sizeof(wchar_t) : 1;
    void *const memory = capacity < PTRDIFF_MAX / size ? realloc(characters->memory, capacity * size) : NULL;
    if (memory == NULL) {
        errno = ENOMEM;
        return false;
    }
    characters->memory = memory;
    characters->capacity = capacity;
    return true;
}

static inline bool append(struct Characters *characters, wchar_t character)
{
    if (characters->count == characters->capacity && !resize(characters, 2 * characters->capacity))
        return false;
    if (characters->memory != NULL && characters->is_wide)
        ((wchar_t *)characters->memory)[characters->count] = character;
    else if (characters->memory != NULL)
        ((char *)characters->memory)[characters->count] = (char)character;
    characters->count++;
    return true;
}

// Consumes one multibyte character. Returns false with errno set if it is invalid.
static bool read_wide_character(struct Input *input, wchar_t *character)
{
    mbstate_t state = {0};
    for (int next; (next = peek(input)) != EOF;) {
        input->position++;
        const size_t length = mbrtowc(character, &(char){(char)next}, 1, &state);
        if (length != (size_t)-2)
            return length != (size_t)-1;
    }
    errno = EILSEQ;
    return false;
}

static bool read_characters(struct Input *input, const struct Directive *directive, struct Characters *characters)
{
    for (int next; characters->count < directive->width && accepts(directive, next = peek(input));) {
        wchar_t character;
        if (!characters->is_wide)
            input->position++;
        else if (!read_wide_character(input, &character))
            return false;
        if (!append(characters, characters->is_wide ? character : next))
            return false;
    }
    return characters->count > 0 && (directive->conversion == 'c' || append(characters, L'\0'));
}

static bool scan_characters(struct Input *input, const struct Directive *directive)
{
    const bool allocates = directive->allocates && directive->target != NULL;
    struct Characters characters = {
        .memory = allocates ? NULL : directive->target,
        .capacity = SIZE_MAX,
        .is_wide = directive->length == LENGTH_LONG,
    };
    const bool matches =
        (!allocates || resize(&characters, INITIAL_ALLOCATION)) && read_characters(input, directive, &characters);
    if (allocates) {
        if (!matches)
            free(characters.memory);
        *(void **)directive->target = matches ? characters.memory : NULL;
    }
    return matches;
}

static bool scan_integer(struct Input *input, const struct Directive *directive, unsigned base)
{
    const bool is_signed = directive->conversion == 'd' || directive->conversion == 'i';
    size_t width = directive->width;
    uint64_t value = 0;
    const bool matches = directive->conversion == 'p' && peek(input) == '('
                             ? __faasm_scan_word(input, &width, "(nil)")
                             : __faasm_scan_integer(input, width, base, is_signed, &value);
    if (matches && directive->target != NULL)
        store_integer(directive->target, directive->length, value);
    return matches;
}

static enum Outcome convert(struct Input *input, const struct Directive *directive)
{
    const char conversion = directive->conversion;
    if ((conversion == 'c' || conversion == '[' ? peek(input) : skip_spaces(input)) == EOF)
        return INPUT_FAILURE;
    bool matches = false;
    switch (conversion) {
    case 'd': case 'u':
        matches = scan_integer(input, directive, 10);
        break;
    case 'i': case 'o': case 'x': case 'X': case 'p':
        matches = scan_integer(input, directive, conversion == 'i' ? 0 : conversion == 'o' ? 8 : 16);
        break;
    case 'f': case 'F': case 'e': case 'E': case 'g': case 'G': case 'a': case 'A':
        matches = __faasm_scan_float(input, directive->width, directive->length, directive->target);
        break;
    case 'c': case 's': case '[':
        matches = scan_characters(input, directive);
        break;
    case '%':
        matches = peek(input) == '%';
        input->position += matches;
        break;
    }
    return matches ? MATCHED : MATCHING_FAILURE;
}

static void *argument_at(va_list first, int position)
{
    va_list arguments;
    va_copy(arguments, first);
    void *argument = NULL;
    while (position-- > 0)
        argument = va_arg(arguments, void *);
    va_end(arguments);
    return argument;
}

// Parses what follows a percent sign. Returns the rest of the format, or null if the directive is incomplete.
static const char *parse_directive(const char *format, struct Directive *directive, va_list first, va_list *next)
{
    const int position = parse_position(&format);
    bool is_suppressed = false;
    // No locale has digit grouping (') or digits of its own (I).
    for (; *format == '*' || *format == '\'' || *format == 'I'; format++)
        is_suppressed |= *format == '*';
    const int width = parse_count(&format);
    directive->allocates = *format == 'm';
    format += directive->allocates;
    directive->length = parse_length_modifier(&format);
    char conversion = *format++;
    if (conversion == '\0')
        return NULL;
    if (conversion == 'C' || conversion == 'S' || conversion == 'p') {
        conversion |= 0x20;
        directive->length = LENGTH_LONG;
    }
    directive->conversion = conversion;
    directive->width = width > 0 ? (size_t)width : conversion == 'c' ? 1 : SIZE_MAX;
    if (is_suppressed || conversion == '%')
        directive->target = NULL;
    else
        directive->target = position > 0 ? argument_at(first, position) : va_arg(*next, void *);
    return conversion == '[' ? parse_set(format, directive->set) : format;
}

int __faasm_scan(struct Input *input, const char *format, va_list arguments)
{
    va_list next;
    va_copy(next, arguments);
    int assigned = 0;
    enum Outcome outcome = MATCHED;
    while (outcome == MATCHED && *format != '\0') {
        const unsigned char character = (unsigned char)*format++;
        struct Directive directive;
        if (is_space(character)) {
            skip_spaces(input);
        } else if (character != '%') {
            const int byte = peek(input);
            outcome = byte == character ? MATCHED : byte == EOF ? INPUT_FAILURE : MATCHING_FAILURE;
            input->position += outcome == MATCHED;
        } else if ((format = parse_directive(format, &directive, arguments, &next)) == NULL) {
            outcome = MATCHING_FAILURE;
        } else if (directive.conversion != 'n') {
            outcome = convert(input, &directive);
            assigned += outcome == MATCHED && directive.target != NULL;
        } else if (directive.target != NULL) {
            const size_t consumed = input->earlier + (size_t)(input->position - input->start);
            store_integer(directive.target, directive.length, consumed);
        }
    }
    va_end(next);
    return outcome == INPUT_FAILURE && assigned == 0 ? EOF : assigned;
}
