// cc: -w -fno-builtin
// printf, strtod, strtol and scanf give the results, the errno and the input position of glibc.
#define _GNU_SOURCE
#include <errno.h>
#include <limits.h>
#include <locale.h>
#include <math.h>
#include <stdarg.h>
#include <stddef.h>
#include <wchar.h>

#include "conversions.h"

// A long double has the binary128 format here, but not on x86.
#ifdef __wasm__
typedef long double Quad;
#define parse_quad strtold
#define QUAD_MODIFIER "L"
#define print_quad snprintf
#else
typedef _Float128 Quad;
#define parse_quad strtof128
#define QUAD_MODIFIER ""
#define print_quad strfromf128
#endif

union QuadBits {
    Quad value;
    uint64_t words[2];
};

static char text[40000], other[40000], format[64];

static int error_kind(void) { return errno == 0 ? 0 : errno == ERANGE ? 1 : errno == EOVERFLOW ? 2 : 3; }

static void random_format(const char *modifier, char conversion)
{
    char *end = stpcpy(format, "%");
    for (int i = below(4); i > 0; i--)
        *end++ = "-+ #0'"[below(6)];
    if (below(2))
        end += sprintf(end, "%d", 1 + below(50));
    if (below(4))
        end += sprintf(end, ".%d", below(below(20) ? 24 : 1100));
    sprintf(end, "%s%c|", modifier, conversion);
}

static void print_double(void)
{
    static const double special[] = {0.0, -0.0, INFINITY, -INFINITY, NAN, -NAN, 0x1.fffffffffffffp1023, 0x1p-1074};
    random_format("", "feg"[below(3)]);
    if (below(4) == 0)
        random_format("", "FEGaA"[below(5)]);
    // When rounding reaches the next power of ten, glibc's %#g drops zeros that the standard requires.
    while (strchr(format, '#') != NULL && strpbrk(format, "gG") != NULL)
        *strchr(format, '#') = '+';
    const double value = below(30) ? random_double() : PICK(special);
    const size_t size = below(8) ? sizeof text : 1 + below(20);
    record(format, text, snprintf(text, size, format, value));
}

static void print_integer(void)
{
    static const char *const modifiers[] = {"hh", "h", "", "ll", "j", "q"};
    const int modifier = below(COUNT(modifiers));
    random_format(modifiers[modifier], "diuoxXbB"[below(8)]);
    long long value = random_integer();
    value = below(2) ? value : -(uint64_t)value;
    record(format, text, modifier < 3 ? sprintf(text, format, (int)value) : sprintf(text, format, value));
}

static void print_other(void)
{
    static const char *const strings[] = {"", "a", "seven..", "somewhat more than thirty-two bytes of text", NULL};
    static const wchar_t *const wide[] = {L"", L"grüße €", NULL};
    const char conversion = "scpSC%"[below(6)];
    random_format("", conversion);
    const int length = conversion == 's'   ? sprintf(text, format, PICK(strings))
                       : conversion == 'S' ? sprintf(text, format, PICK(wide))
                       : conversion == 'p' ? sprintf(text, format, (void *)(uintptr_t)(below(3) * 0xabc))
                                           : sprintf(text, format, below(2) ? 'x' : L'é');
    record(format, text, length);
}

static union QuadBits random_quad(void)
{
    union QuadBits quad = {.value = random_double()};
    if (below(2) || quad.value != quad.value)
        quad.words[0] = random_bits();
    if (below(20) == 0)
        quad.words[1] = random_bits() >> below(2) * 15;
    return quad;
}

static void print_long_double(void)
{
    const int precision = below(below(4) ? 40 : 400);
    sprintf(format, "%%.%d" QUAD_MODIFIER "%c", precision, "fega"[below(4)]);
    record("", text, print_quad(text, sizeof text, format, random_quad().value));
}

static void parse(const char *number, int with_quad)
{
    char *end;
    uint64_t bits = 0;
    errno = 0;
    const float single = strtof(number, &end);
    memcpy(&bits, &single, sizeof single);
    record(number, "float", bits | (uint64_t)error_kind() << 32 | (uint64_t)(end - number) << 36);
    errno = 0;
    const double value = strtod(number, &end);
    const int position_and_error = (end - number) << 4 | error_kind();
    memcpy(&bits, &value, sizeof value);
    record(number, "double", bits);
    record(number, "end", position_and_error);
    if (with_quad) {
        errno = 0;
        const union QuadBits quad = {.value = parse_quad(number, NULL)};
        record(number, "errno", error_kind());
        record(number, "low", quad.words[0]);
        record(number, "high", quad.words[1]);
    }
}

static void parse_printed(void)
{
    const int precision = below(25);
    sprintf(format, "%%.%d%c", precision, "fegga"[below(5)]);
    sprintf(text, format, random_double());
    parse(text, below(8) == 0);
}

static void parse_digits(void)
{
    const int is_hexadecimal = below(4) == 0, count = 1 + below(below(10) ? 22 : 900), point = below(2 * count);
    char *end = stpcpy(text, is_hexadecimal ? "0x" : "");
    for (int i = 0; i < count; i++) {
        if (i == point)
            *end++ = '.';
        *end++ = "0123456789abcdef"[below(3) ? below(is_hexadecimal ? 16 : 10) : 0];
    }
    const int range = (below(20) ? below(2) ? 50 : 350 : 5000) * (is_hexadecimal ? 3 : 1);
    sprintf(end, "%c%d", is_hexadecimal ? 'p' : 'e', below(2 * range) - range);
    parse(text, below(8) == 0);
}

// Parses the exact midpoint of two numbers, and numbers just above and below it.
static void parse_midpoint(Quad low, Quad high, int digits)
{
    sprintf(format, "%%.%d" QUAD_MODIFIER "e", digits);
    print_quad(text, sizeof text, format, low);
    print_quad(other, sizeof other, format, high);
    char *const exponent = strchr(text, 'e');
    if (exponent == NULL || strchr(other, 'e') == NULL || strcmp(exponent, strchr(other, 'e')) != 0)
        return;
    int carry = 0;
    for (int i = exponent - text - 1; i >= 0; i -= 1 + (i == 2)) {
        const int sum = text[i] - '0' + other[i] - '0' + carry;
        text[i] = '0' + sum % 10;
        carry = sum / 10;
    }
    for (int i = 0; text + i < exponent; i += 1 + (i == 0)) {
        const int dividend = 10 * carry + text[i] - '0';
        text[i] = '0' + dividend / 2;
        carry = dividend % 2;
    }
    parse(text, 1);
    exponent[-1] = '1';
    parse(text, 1);
    memmove(text + 8 + below(30), exponent, strlen(exponent) + 1);
    parse(text, 1);
}

static void parse_halfway(void)
{
    const double value = fabs(random_double());
    if (below(2))
        parse_midpoint(value, nextafter(value, INFINITY), 800);
    else
        parse_midpoint((float)value, nextafterf(value, INFINITY), 130);
}

static void parse_halfway_long_double(void)
{
    union QuadBits low = random_quad();
    low.words[1] &= INT64_MAX;
    low.words[0] &= ~1ULL;
    const union QuadBits high = {.words = {low.words[0] + 1, low.words[1]}};
    parse_midpoint(low.value, high.value, 11600);
}

static const char *random_syntax(void)
{
    static const char *const pieces[] = {
        " ", "\n", "-", "+", "0", "0", "1", "7", "42", "9", ".", ".", "e", "E", "x", "0x", "p", "f", ",", "]", "%",
        "inf", "INITY", "NaN", "(nil)", "2147483648", "9223372036854775807", "9223372036854775808",
        "18446744073709551616",
    };
    char *end = stpcpy(text, "");
    for (int i = below(8); i > 0; i--)
        end = stpcpy(end, PICK(pieces));
    return text;
}

static void parse_syntax(void)
{
    parse(random_syntax(), 1);
    static const int bases[] = {0, 2, 8, 10, 10, 16, 36};
    const int base = PICK(bases), is_signed = below(2);
    char *end;
    errno = 0;
    const uint64_t value = is_signed ? strtoll(text, &end, base) : strtoull(text, &end, base);
    record(text, "end", (end - text) << 4 | error_kind());
    record(text, "integer", value);
    wchar_t wide[200], *wide_end;
    mbstowcs(wide, text, COUNT(wide));
    sprintf(other, "%a", wcstod(wide, &wide_end));
    record(text, other, wide_end - wide);
}

static void scan_syntax(void)
{
    static const char *const conversions[] = {"d",  "hhi", "lli", "llu", "hx", "o", "f",      "lf",     "lg",
                                              "lf", "s",   "c",   "ls",  "n",  "[0-9]", "[^],x]", "[]e-]"};
    static const char *const separators[] = {"", "", "", " ", ",", "%%", "."};
    char *end = format;
    for (int i = 0; i < 3; i++) {
        end = stpcpy(stpcpy(end, i > 0 ? PICK(separators) : ""), "%");
        end = stpcpy(end, below(6) ? "" : "*");
        if (below(4) == 0)
            end += sprintf(end, "%d", 1 + below(6));
        end = stpcpy(end, PICK(conversions));
    }
    // Only later versions of glibc read the parentheses after a NaN.
    if (strstr(random_syntax(), "NaN(") != NULL || *text == '\0')
        return;
    uint64_t targets[3][100] = {0};
    FILE *const stream = below(2) ? fmemopen(text, strlen(text), "r") : NULL;
    if (stream != NULL && below(2))
        setvbuf(stream, NULL, _IONBF, 0);
    const int count = stream != NULL ? fscanf(stream, format, targets[0], targets[1], targets[2])
                                     : sscanf(text, format, targets[0], targets[1], targets[2]);
    sprintf(other, "%d %llx %llx %llx", count, targets[0][0], targets[1][0], targets[2][0]);
    const int next = stream != NULL ? getc(stream) : 0;
    if (stream != NULL)
        fclose(stream);
    record(strcat(strcat(text, " as "), format), other, next);
}

static void show(const char *format, ...)
{
    va_list arguments;
    va_start(arguments, format);
    errno = 0;
    const int length = vsnprintf(text, 200, format, arguments);
    printf("%s: %d %d %s\n", format, length, error_kind(), length < 0 ? "" : text);
    va_end(arguments);
}

static void fixed_cases(void)
{
    show("%3$s %1$*2$d %4$.*2$f %5$Lg %1$x %6$lld %%", 255, 6, "third", 0.1, 2.5L, 1LL << 40);
    show("%*d|%-*d|%.*f|%.*s|%zu %td %ld", -5, 1, 4, 2, -1, 0.5, 2, "abc", (size_t)3, (ptrdiff_t)-4, -5L);
    show("%#g %#.3g %#.0g %#g %#.0f %#.0e %#a", 1.5, 0.0001, 20.0, 0.0, 1.0, 1.0, 1.0);
    show("%m|%.3m|%y|%-5.2y|50%, %d", 1);
    show("%2147483648d", 1);
    show("%.2147483648f", 1.0);
    show("%ls", (wchar_t[]){0xd800, 0});
    show("trailing %");
    int count, first, second;
    printf("%d\n", snprintf(NULL, 0, "%5000d%n.", 1, &count));
    printf("%d\n", count);

    static const char *const limits[] = {
        "1.7976931348623158e308", "1.7976931348623159e308", "2.2250738585072011e-308", "2.2250738585072013e-308",
        "2.4703282292062327e-324", "2.4703282292062328e-324", "0x1p-1074", "0x1p-1075", "0x1.fffffffffffff8p-1023",
        "3.4028235677973366e38", "1.17549433e-38", "9007199254740993", "1e23", "1e99999999999999999999",
        "0e999999999999", "1e-99999999999999999999", "nan(0x123)", "-nan(12_)", "nan(", "1.2e4932", "3.3e-4966",
    };
    for (size_t i = 0; i < COUNT(limits); i++) {
        digest = 0;
        parse(limits[i], 1);
        printf("%s: %llx\n", limits[i], digest);
    }

    char *word, *rest;
    void *pointer = &word;
    count = sscanf("a-word-that-is-longer-than-thirty-two-bytes (nil) end", "%ms %p %m[a-z]", &word, &pointer, &rest);
    printf("%d %s %p %s\n", count, word, pointer, rest);
    count = sscanf("1 2", "%2$d %1$d", &first, &second);
    printf("%d %d %d\n", count, first, second);
    wchar_t wide[40];
    long double long_value;
    count = sscanf("grüße 0.375", "%ls %Lf", wide, &long_value);
    printf("%d %ls %Lf\n", count, wide, long_value);
    swprintf(wide, COUNT(wide), L"%.3f %5d %Lg", 2.0005, 42, 1e10L);
    count = swscanf(wide, L"%Lf %d", &long_value, &first);
    printf("%ls %d %Lg %d\n", wide, count, long_value, first);
}

// Numbers and long fields cross the boundaries of buffers.
static void through_a_file(void)
{
    FILE *const file = tmpfile();
    for (int i = 0; i < 500; i++)
        fprintf(file, "%d %.*f %*s\n", i, i, random_double(), 5 * i, "end");
    rewind(file);
    int index, length;
    double value;
    while (fscanf(file, "%d%lf%s%n", &index, &value, other, &length) == 3) {
        sprintf(text, "%d %a %s %d", index, value, other, length);
        record("", text, ftell(file));
    }
    printf("%d %d\n", index, feof(file) != 0);
    fclose(file);
}

int main(void)
{
    setlocale(LC_ALL, "C.UTF-8");
    fixed_cases();
    run("printf of doubles", print_double, 10000);
    run("printf of long doubles", print_long_double, 500);
    run("printf of integers", print_integer, 3000);
    run("other printf conversions", print_other, 1000);
    run("strtod of printed numbers", parse_printed, 5000);
    run("strtod of random digits", parse_digits, 5000);
    run("strtod of midpoints", parse_halfway, 300);
    run("strtold of midpoints", parse_halfway_long_double, 5);
    run("syntax of numbers", parse_syntax, 3000);
    run("scanf", scan_syntax, 5000);
    run("file", through_a_file, 1);
    FILE *const unwritable = fopen("/dev/null", "r");
    printf("%d\n", fprintf(unwritable, "%d", 1));
    printf("%d\n", ferror(unwritable) != 0);
}
