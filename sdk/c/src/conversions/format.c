// Interprets the formats of the printf family, with glibc's extensions and its choices where C leaves any.
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <wchar.h>

#include "directive.h"
#include "output.h"

// glibc's NL_ARGMAX. The arguments of a format with positions are copied to the stack.
#define MAX_POSITION 4096
// In place of a position: the argument is the next one, or the width or precision does not come from an argument.
#define NEXT_ARGUMENT 0
#define NO_ARGUMENT (-1)

enum ArgumentType { TYPE_NONE, TYPE_INT, TYPE_LONG, TYPE_LONG_LONG, TYPE_POINTER, TYPE_DOUBLE, TYPE_LONG_DOUBLE };

union Argument {
    int64_t integer;
    void *pointer;
    double real;
    long double long_real;
};

struct Directive {
    const char *start, *end;
    struct Specification specification;
    enum LengthModifier length;
    enum ArgumentType type;
    int position, width_position, precision_position;
};

struct Arguments {
    va_list list;
    // All the arguments if the format has positions, and otherwise null.
    const union Argument *table;
    int next;
};

static unsigned flag_of(char character)
{
    return character == '-' ? LEFT_ALIGN : character == '0' ? ZERO_PAD : character == '+' ? PLUS_SIGN
         : character == ' ' ? SPACE_SIGN : character == '#' ? ALTERNATE_FORM : 0;
}

static inline enum ArgumentType type_of(unsigned char conversion, enum LengthModifier length)
{
    static const unsigned char types[128] = {
        ['d'] = TYPE_INT,    ['i'] = TYPE_INT,    ['u'] = TYPE_INT,     ['o'] = TYPE_INT,     ['x'] = TYPE_INT,
        ['X'] = TYPE_INT,    ['b'] = TYPE_INT,    ['B'] = TYPE_INT,     ['c'] = TYPE_INT,     ['C'] = TYPE_INT,
        ['f'] = TYPE_DOUBLE, ['F'] = TYPE_DOUBLE, ['e'] = TYPE_DOUBLE,  ['E'] = TYPE_DOUBLE,  ['g'] = TYPE_DOUBLE,
        ['G'] = TYPE_DOUBLE, ['a'] = TYPE_DOUBLE, ['A'] = TYPE_DOUBLE,  ['s'] = TYPE_POINTER, ['S'] = TYPE_POINTER,
        ['p'] = TYPE_POINTER, ['n'] = TYPE_POINTER,
    };
    const enum ArgumentType type = conversion < sizeof types ? types[conversion] : TYPE_NONE;
    if (length < LENGTH_LONG || (conversion | 0x20) == 'c')
        return type;
    if (type == TYPE_INT)
        return length == LENGTH_LONG ? TYPE_LONG : TYPE_LONG_LONG;
    return type == TYPE_DOUBLE && length == LENGTH_LONG_LONG ? TYPE_LONG_DOUBLE : type;
}

// `format` points to the percent sign. Returns false with errno set if the directive is invalid.
__attribute__((always_inline))
static inline bool parse_directive(const char *format, struct Directive *directive)
{
    struct Specification specification = {.precision = -1};
    bool overflows = false;
    directive->start = format++;
    directive->position = NEXT_ARGUMENT;
    directive->width_position = directive->precision_position = NO_ARGUMENT;
    if (*format < 'A' || *format == 'I') {
        directive->position = parse_position(&format);
        // No locale has digit grouping (') or digits of its own (I).
        for (; flag_of(*format) != 0 || *format == '\'' || *format == 'I'; format++)
            specification.flags |= flag_of(*format);
        if (*format == '*') {
            format++;
            directive->width_position = parse_position(&format);
        } else {
            overflows = (specification.width = parse_count(&format)) < 0;
        }
        if (format[0] == '.' && format[1] == '*') {
            format += 2;
            directive->precision_position = parse_position(&format);
        } else if (*format == '.') {
            format++;
            overflows |= (specification.precision = parse_count(&format)) < 0;
        }
    }
    const bool has_modifier = type_of((unsigned char)*format, LENGTH_DEFAULT) == TYPE_NONE;
    directive->length = has_modifier ? parse_length_modifier(&format) : LENGTH_DEFAULT;
    specification.conversion = *format;
    directive->specification = specification;
    directive->type = type_of((unsigned char)*format, directive->length);
    if (overflows || *format == '\0') {
        errno = overflows ? EOVERFLOW : EINVAL;
        return false;
    }
    directive->end = format + 1;
    return true;
}

static inline void take_argument(struct Arguments *arguments, int position, enum ArgumentType type,
                                 union Argument *argument)
{
    if (type == TYPE_NONE)
        return;
    if (arguments->table != NULL)
        *argument = arguments->table[position == NEXT_ARGUMENT ? arguments->next++ : position - 1];
    else if (type == TYPE_INT)
        argument->integer = va_arg(arguments->list, int);
    else if (type == TYPE_DOUBLE)
        argument->real = va_arg(arguments->list, double);
    else if (type == TYPE_POINTER)
        argument->pointer = va_arg(arguments->list, void *);
    else if (type == TYPE_LONG)
        argument->integer = va_arg(arguments->list, long);
    else if (type == TYPE_LONG_LONG)
        argument->integer = va_arg(arguments->list, long long);
    else
        argument->long_real = va_arg(arguments->list, long double);
}

static int take_int(struct Arguments *arguments, int position)
{
    if (arguments->table == NULL)
        return va_arg(arguments->list, int);
    return (int)arguments->table[position == NEXT_ARGUMENT ? arguments->next++ : position - 1].integer;
}

static void put_text(struct Output *output, struct Specification *specification, const char *text, size_t length)
{
    specification->flags &= ~(unsigned)ZERO_PAD;
    const size_t trailing_spaces =
        specification->width > 0 ? __faasm_begin_field(output, specification, (struct Prefix){.length = 0}, length) : 0;
    __faasm_put(output, text, length);
    pad(output, ' ', trailing_spaces);
}

static void put_string(struct Output *output, struct Specification *specification, const char *text)
{
    // No precision becomes a limit that no string reaches.
    const size_t limit = (size_t)specification->precision;
    if (text == NULL)
        text = limit >= strlen("(null)") ? "(null)" : "";
    put_text(output, specification, text, specification->precision < 0 ? strlen(text) : strnlen(text, limit));
}

// Returns false with errno set if a character has no encoding.
static bool put_wide_string(struct Output *output, struct Specification *specification, const wchar_t *text)
{
    const size_t limit = specification->precision < 0 ? SIZE_MAX : (size_t)specification->precision;
    char bytes[MB_LEN_MAX];
    size_t length = 0, count = 0;
    for (; length < limit && text[count] != L'\0'; count++) {
        const int size = wctomb(bytes, text[count]);
        if (size < 0)
            return false;
        if ((size_t)size > limit - length)
            break;
        length += (size_t)size;
    }
    specification->flags &= ~(unsigned)ZERO_PAD;
    const size_t trailing_spaces = __faasm_begin_field(output, specification, (struct Prefix){.length = 0}, length);
    for (size_t i = 0; i < count; i++)
        __faasm_put(output, bytes, (size_t)wctomb(bytes, text[i]));
    pad(output, ' ', trailing_spaces);
    return true;
}

static void put_integer(struct Output *output, struct Specification *specification, uint64_t value, bool is_negative)
{
    const char conversion = specification->conversion;
    const bool is_alternate = specification->flags & ALTERNATE_FORM;
    struct Prefix prefix = {.length = 0};
    if (conversion == 'd' || conversion == 'i' || conversion == 'p')
        prefix = sign_prefix(is_negative, specification->flags);
    char buffer[64], *const end = buffer + sizeof buffer, *digits = end;
    if (conversion == 'd' || conversion == 'i' || conversion == 'u') {
        digits = value == 0 ? end : write_decimal(end, value);
    } else {
        const int bits = conversion == 'o' ? 3 : (conversion | 0x20) == 'b' ? 1 : 4;
        const char *const alphabet = hexadecimal_digits(conversion == 'X');
        for (uint64_t rest = value; rest != 0; rest >>= bits)
            *--digits = alphabet[rest & ((1u << bits) - 1)];
        if (conversion == 'o' && is_alternate) {
            *--digits = '0';
        } else if (conversion == 'p' || (is_alternate && value != 0)) {
            prefix.text[prefix.length++] = '0';
            prefix.text[prefix.length++] = conversion == 'p' ? 'x' : conversion;
        }
    }
    if (specification->precision >= 0)
        specification->flags &= ~(unsigned)ZERO_PAD;
    else if (digits == end)
        *--digits = '0';
    const int length = (int)(end - digits);
    const size_t zeros = specification->precision > length ? (size_t)(specification->precision - length) : 0;
    size_t trailing_spaces = 0;
    if (specification->width > 0 || prefix.length > 0)
        trailing_spaces = __faasm_begin_field(output, specification, prefix, zeros + (size_t)length);
    pad(output, '0', zeros);
    __faasm_put(output, digits, (size_t)length);
    pad(output, ' ', trailing_spaces);
}

// The number of upper bits of an int64_t that the argument's type lacks.
static int unused_bits(enum LengthModifier length)
{
    static const unsigned char sizes[] = {
        [LENGTH_DEFAULT] = sizeof(int), [LENGTH_CHAR] = sizeof(char),           [LENGTH_SHORT] = sizeof(short),
        [LENGTH_LONG] = sizeof(long),   [LENGTH_LONG_LONG] = sizeof(long long),
    };
    return 64 - CHAR_BIT * sizes[length];
}

// Returns false with errno set if the argument cannot be converted.
static bool put_argument(struct Output *output, struct Directive *directive, const union Argument *argument)
{
    struct Specification *const specification = &directive->specification;
    const bool is_wide = directive->length == LENGTH_LONG || specification->conversion < 'a';
    switch (specification->conversion) {
    case 'd': case 'i': {
        const int unused = unused_bits(directive->length);
        const int64_t value = (int64_t)((uint64_t)argument->integer << unused) >> unused;
        put_integer(output, specification, value < 0 ? -(uint64_t)value : (uint64_t)value, value < 0);
        return true;
    }
    case 'u': case 'o': case 'x': case 'X': case 'b': case 'B':
        put_integer(output, specification, (uint64_t)argument->integer & UINT64_MAX >> unused_bits(directive->length),
                    false);
        return true;
    case 'f': case 'F': case 'e': case 'E': case 'g': case 'G': case 'a': case 'A':
        __faasm_format_float(output, specification, argument, directive->type == TYPE_LONG_DOUBLE);
        return true;
    case 's': case 'S':
        if (is_wide && argument->pointer != NULL)
            return put_wide_string(output, specification, argument->pointer);
        put_string(output, specification, argument->pointer);
        return true;
    case 'c': case 'C': {
        char bytes[MB_LEN_MAX] = {(char)argument->integer};
        const int length = is_wide ? wctomb(bytes, (wchar_t)argument->integer) : 1;
        if (length >= 0)
            put_text(output, specification, bytes, (size_t)length);
        return length >= 0;
    }
    case 'p':
        if (argument->pointer == NULL)
            put_text(output, specification, "(nil)", strlen("(nil)"));
        else
            put_integer(output, specification, (uintptr_t)argument->pointer, false);
        return true;
    case 'n':
        store_integer(argument->pointer, directive->length, output->earlier + output->used);
        return true;
    case 'm':
        put_string(output, specification, strerror(errno));
        return true;
    case '%':
        put_character(output, '%');
        return true;
    default:
        // As in glibc, an unknown directive is ordinary text.
        __faasm_put(output, directive->start, (size_t)(directive->end - directive->start));
        return true;
    }
}

static int interpret_with_positions(struct Output *output, const char *format, struct Arguments *arguments);

static int interpret(struct Output *output, const char *format, struct Arguments *arguments)
{
    for (;;) {
        const char *const text = format;
        while (*format != '%' && *format != '\0')
            format++;
        if (format == text + 1)
            put_character(output, *text);
        else if (format != text)
            __faasm_put(output, text, (size_t)(format - text));
        if (output->earlier + output->used > INT_MAX)
            break;
        if (*format == '\0')
            return (int)(output->earlier + output->used);

        struct Directive directive;
        struct Specification *const specification = &directive.specification;
        if (!parse_directive(format, &directive))
            return -1;
        if (arguments->table == NULL &&
            (directive.position > 0 || directive.width_position > 0 || directive.precision_position > 0))
            return interpret_with_positions(output, format, arguments);
        if (directive.width_position != NO_ARGUMENT) {
            const int width = take_int(arguments, directive.width_position);
            if (width == INT_MIN)
                break;
            specification->flags |= width < 0 ? LEFT_ALIGN : 0;
            specification->width = abs(width);
        }
        if (directive.precision_position != NO_ARGUMENT)
            specification->precision = take_int(arguments, directive.precision_position);
        union Argument argument;
        take_argument(arguments, directive.position, directive.type, &argument);
        if (!put_argument(output, &directive, &argument))
            return -1;
        format = directive.end;
    }
    errno = EOVERFLOW;
    return -1;
}

// Records the type of each argument, unless `types` is null. Returns their number, or -1 with errno set.
__attribute__((noinline, minsize)) static int find_types(const char *format, unsigned char *types)
{
    int count = 0, next = 0;
    while ((format = strchr(format, '%')) != NULL) {
        struct Directive directive;
        if (!parse_directive(format, &directive))
            return -1;
        format = directive.end;
        const int positions[] = {directive.width_position, directive.precision_position,
                                 directive.type == TYPE_NONE ? NO_ARGUMENT : directive.position};
        for (int i = 0; i < 3; i++) {
            const int position = positions[i] == NEXT_ARGUMENT ? ++next : positions[i];
            count = position > count ? position : count;
            if (types != NULL && position != NO_ARGUMENT)
                types[position - 1] = i < 2 ? TYPE_INT : directive.type;
        }
    }
    if (count > MAX_POSITION) {
        errno = EINVAL;
        return -1;
    }
    return count;
}

__attribute__((noinline, minsize)) static int interpret_with_positions(struct Output *output, const char *format,
                                                                       struct Arguments *arguments)
{
    const int count = find_types(format, NULL);
    if (count < 0)
        return -1;
    // As in glibc, an argument that the format does not use is taken for an int.
    unsigned char types[count + 1];
    memset(types, TYPE_INT, sizeof types);
    find_types(format, types);
    union Argument table[count + 1];
    for (int i = 0; i < count; i++)
        take_argument(arguments, NEXT_ARGUMENT, types[i], &table[i]);
    arguments->table = table;
    return interpret(output, format, arguments);
}

int __faasm_format(struct Output *output, const char *format, va_list list)
{
    struct Arguments arguments = {.table = NULL};
    va_copy(arguments.list, list);
    const int length = interpret(output, format, &arguments);
    va_end(arguments.list);
    return length;
}
