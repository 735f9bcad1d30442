// strftime with glibc's conversions, flags and field widths. All locales have the formats of the C locale.
#define _GNU_SOURCE
#include <ctype.h>
#include <langinfo.h>
#include <stdbool.h>
#include <string.h>
#include <time.h>

// Enough for the longest conversion, %c, with a year of ten digits.
#define FIELD_SIZE 64
// Larger widths cannot fit any buffer, and would overflow while they are read.
#define MAX_WIDTH 100000000

// Defined with the time zones. Returns "" if tm_zone is not a name that the libc has set.
const char *__tm_to_tzname(const struct tm *time);

// The length keeps growing when the buffer is full.
struct Output {
    char *buffer;
    size_t size, length;
};

struct Field {
    // '_', '-', '0', or NUL for the default of the conversion.
    char padding;
    bool upper, lower, swap_case;
    size_t width;
};

static size_t format_time(struct Output output, const char *format, const struct tm *time);

static void put(struct Output *output, char character, size_t count)
{
    for (; count > 0 && output->length <= output->size; count--, output->length++)
        if (output->length < output->size)
            output->buffer[output->length] = character;
}

static void put_text(struct Output *output, struct Field field, const char *text, size_t length)
{
    put(output, field.padding == '0' ? '0' : ' ', field.width > length ? field.width - length : 0);
    for (size_t at = 0; at < length; at++) {
        const int character = (unsigned char)text[at];
        put(output, (char)(field.lower ? tolower(character) : field.upper ? toupper(character) : character), 1);
    }
}

struct Number {
    long long value;
    size_t digits;
    char padding, sign;
};

static void put_number(struct Output *output, struct Field field, struct Number number)
{
    char digits[24], *const end = digits + sizeof digits, *start = end;
    unsigned long long rest = number.value < 0 ? -(unsigned long long)number.value : (unsigned long long)number.value;
    do
        *--start = (char)('0' + rest % 10);
    while ((rest /= 10) != 0);
    const char sign = number.value < 0 ? '-' : number.sign;
    const char padding = field.padding != '\0' ? field.padding : number.padding;
    const size_t length = (size_t)(end - start) + (sign != '\0');
    const size_t width = padding == '-' || field.width > number.digits ? field.width : number.digits;
    const size_t missing = width > length ? width - length : 0;
    put(output, ' ', padding != '0' ? missing : 0);
    put(output, sign, sign != '\0');
    put(output, '0', padding == '0' ? missing : 0);
    put_text(output, (struct Field){0}, start, (size_t)(end - start));
}

static int days_in_year(long long year) { return 365 + (year % 4 == 0 && (year % 100 != 0 || year % 400 == 0)); }

// An ISO 8601 week belongs to the year that contains its Thursday.
static int iso_week(const struct tm *time, long long *year)
{
    int thursday = time->tm_yday - (time->tm_wday + 6) % 7 + 3;
    if (thursday < 0)
        thursday += days_in_year(--*year);
    else if (thursday >= days_in_year(*year))
        thursday -= days_in_year((*year)++);
    return thursday / 7 + 1;
}

// Returns a number without digits if the conversion is not numeric.
static struct Number number_of(char conversion, const struct tm *time)
{
#define NUMBER(letter, value, digits, padding)                                                    \
    case letter:                                                                                  \
        return (struct Number) { value, digits, padding, '\0' }
    const long long year = time->tm_year + 1900LL;
    long long iso_year = year;
    const int week = iso_week(time, &iso_year), minutes = (int)time->tm_gmtoff / 60;
    struct tm copy = *time;
    switch (conversion) {
        NUMBER('C', year / 100 - (year % 100 < 0), 2, '0');
        NUMBER('d', time->tm_mday, 2, '0');
        NUMBER('e', time->tm_mday, 2, '_');
        NUMBER('g', (iso_year % 100 + 100) % 100, 2, '0');
        NUMBER('G', iso_year, 1, '0');
        NUMBER('H', time->tm_hour, 2, '0');
        NUMBER('I', (time->tm_hour + 11) % 12 + 1, 2, '0');
        NUMBER('j', time->tm_yday + 1, 3, '0');
        NUMBER('k', time->tm_hour, 2, '_');
        NUMBER('l', (time->tm_hour + 11) % 12 + 1, 2, '_');
        NUMBER('m', time->tm_mon + 1, 2, '0');
        NUMBER('M', time->tm_min, 2, '0');
        NUMBER('s', mktime(&copy), 1, '_');
        NUMBER('S', time->tm_sec, 2, '0');
        NUMBER('u', (time->tm_wday + 6) % 7 + 1, 1, '0');
        NUMBER('U', (time->tm_yday - time->tm_wday + 7) / 7, 2, '0');
        NUMBER('V', week, 2, '0');
        NUMBER('w', time->tm_wday, 1, '0');
        NUMBER('W', (time->tm_yday - (time->tm_wday + 6) % 7 + 7) / 7, 2, '0');
        NUMBER('y', (year % 100 + 100) % 100, 2, '0');
        NUMBER('Y', year, 1, '0');
    case 'z':
        return (struct Number){minutes / 60 * 100 + minutes % 60, 5, '0', '+'};
    default:
        return (struct Number){0};
    }
}

static const char *name_of(nl_item first, int index, int count)
{
    return index >= 0 && index < count ? nl_langinfo(first + index) : "?";
}

static const char *expand(char buffer[static FIELD_SIZE], const char *format, const struct tm *time)
{
    return format_time((struct Output){buffer, FIELD_SIZE, 0}, format, time) != 0 ? buffer : "";
}

// Returns NULL if the conversion is unknown.
static const char *text_of(char conversion, const struct tm *time, char buffer[static FIELD_SIZE])
{
    switch (conversion) {
    case 'a':
    case 'A':
        return name_of(conversion == 'a' ? ABDAY_1 : DAY_1, time->tm_wday, 7);
    case 'b':
    case 'B':
    case 'h':
        return name_of(conversion == 'B' ? MON_1 : ABMON_1, time->tm_mon, 12);
    case 'p':
    case 'P':
        return time->tm_hour >= 12 ? "PM" : "AM";
    case 'c':
        return expand(buffer, "%a %b %e %H:%M:%S %Y", time);
    case 'D':
    case 'x':
        return expand(buffer, "%m/%d/%y", time);
    case 'F':
        return expand(buffer, "%Y-%m-%d", time);
    case 'r':
        return expand(buffer, "%I:%M:%S %p", time);
    case 'R':
        return expand(buffer, "%H:%M", time);
    case 'T':
    case 'X':
        return expand(buffer, "%H:%M:%S", time);
    case 'Z':
        return time->tm_isdst < 0 ? "" : __tm_to_tzname(time);
    case 'n':
        return "\n";
    case 't':
        return "\t";
    case '%':
        return "%";
    default:
        return NULL;
    }
}

// Writes the conversion that starts at the percent sign, and returns the rest of the format.
static const char *convert(struct Output *output, const char *start, const struct tm *time)
{
    struct Field field = {0};
    const char *at = start + 1;
    for (; *at != '\0' && strchr("_-0^#", *at) != NULL; at++) {
        field.upper |= *at == '^';
        field.swap_case |= *at == '#';
        field.padding = *at == '^' || *at == '#' ? field.padding : *at;
    }
    // POSIX's plus flag pads years with zeros.
    if (*at == '+' && isdigit((unsigned char)at[1])) {
        field.padding = '0';
        at++;
    }
    for (; isdigit((unsigned char)*at); at++)
        field.width = field.width < MAX_WIDTH ? field.width * 10 + (size_t)(*at - '0') : MAX_WIDTH;
    at += *at == 'E' || *at == 'O';
    const char conversion = *at;
    at += conversion != '\0';
    const struct Number number = number_of(conversion, time);
    if (number.digits != 0) {
        if (conversion != 'z' || time->tm_isdst >= 0)
            put_number(output, field, number);
        return at;
    }
    char buffer[FIELD_SIZE];
    const char *const text = text_of(conversion, time, buffer);
    field.lower = conversion == 'P' || (field.swap_case && (conversion == 'p' || conversion == 'Z'));
    field.upper |= field.swap_case && text != NULL && text != buffer;
    put_text(output, field, text != NULL ? text : start, text != NULL ? strlen(text) : (size_t)(at - start));
    return at;
}

static size_t format_time(struct Output output, const char *format, const struct tm *time)
{
    while (*format != '\0') {
        if (*format == '%')
            format = convert(&output, format, time);
        else
            put(&output, *format++, 1);
    }
    if (output.size > 0)
        output.buffer[output.length < output.size ? output.length : output.size - 1] = '\0';
    return output.length < output.size ? output.length : 0;
}

size_t strftime(char *__restrict buffer, size_t size, const char *__restrict format, const struct tm *__restrict time)
{
    return format_time((struct Output){buffer, size, 0}, format, time);
}

size_t strftime_l(char *__restrict buffer, size_t size, const char *__restrict format,
                  const struct tm *__restrict time, locale_t locale)
{
    (void)locale;
    return strftime(buffer, size, format, time);
}

// The libc defines the next two in the same object as strftime. Its wcsftime formats each conversion with the second.
extern __typeof__(strftime_l) __strftime_l __attribute__((alias("strftime_l")));

const char *__strftime_fmt_1(char (*buffer)[100], size_t *length, int conversion, const struct tm *time,
                             locale_t locale, int padding)
{
    const char format[] = {'%', (char)(padding != 0 ? padding : 'E'), (char)conversion, '\0'};
    *length = strftime_l(*buffer, sizeof *buffer, format, time, locale);
    return *buffer;
}
