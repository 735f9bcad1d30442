// strptime with glibc's conversions, flags and modifiers, for the C locale.
#define _GNU_SOURCE
#include <ctype.h>
#include <langinfo.h>
#include <stdbool.h>
#include <stdint.h>
#include <string.h>
#include <strings.h>
#include <time.h>

// The input and the fields that can be combined only after the whole format has been read.
struct Parser {
    const char *input;
    struct tm *time;
    int century, week;
    bool has_century, has_short_year, has_month, has_month_day, has_year_day, has_weekday;
    bool has_week, week_starts_on_monday, is_12_hour, is_pm;
    // Whether the weekday and the day of the year are to be derived from the date.
    bool has_date;
};

static bool parse(struct Parser *parser, const char *format);

static void skip_spaces(struct Parser *parser)
{
    while (isspace((unsigned char)*parser->input))
        parser->input++;
}

// Reads at most as many digits as `max` has, and stops early if another digit would exceed it.
static bool number(struct Parser *parser, int min, int max, int offset, int *field)
{
    skip_spaces(parser);
    if (!isdigit((unsigned char)*parser->input))
        return false;
    int value = 0;
    for (int rest = max < 10 ? 9 : max; rest > 0 && value * 10 <= max && isdigit((unsigned char)*parser->input);
         rest /= 10)
        value = value * 10 + *parser->input++ - '0';
    if (value < min || value > max)
        return false;
    *field = value + offset;
    return true;
}

// Matches one of `count` consecutive items of nl_langinfo.
static bool name(struct Parser *parser, nl_item first, int count, int *field)
{
    for (int index = 0; index < count; index++) {
        const char *const text = nl_langinfo(first + index);
        if (strncasecmp(parser->input, text, strlen(text)) == 0) {
            parser->input += strlen(text);
            *field = index;
            return true;
        }
    }
    return false;
}

static bool epoch_seconds(struct Parser *parser)
{
    time_t seconds = 0;
    if (!isdigit((unsigned char)*parser->input))
        return false;
    while (isdigit((unsigned char)*parser->input)) {
        if (seconds > (INT64_MAX - 9) / 10)
            return false;
        seconds = seconds * 10 + (*parser->input++ - '0');
    }
    return localtime_r(&seconds, parser->time) != NULL;
}

// Reads Z, +hh, +hhmm or +hh:mm.
static bool utc_offset(struct Parser *parser)
{
    skip_spaces(parser);
    const char sign = *parser->input;
    if (sign != 'Z' && sign != '+' && sign != '-')
        return false;
    parser->input++;
    int value = 0, digits = 0;
    while (sign != 'Z' && digits < 4 && isdigit((unsigned char)*parser->input)) {
        value = value * 10 + *parser->input++ - '0';
        if (++digits == 2 && parser->input[0] == ':' && isdigit((unsigned char)parser->input[1]))
            parser->input++;
    }
    if (digits == 2)
        value *= 100;
    else if (sign != 'Z' && (digits != 4 || value % 100 >= 60))
        return false;
    parser->time->tm_gmtoff = (sign == '-' ? -60 : 60) * (value / 100 * 60 + value % 100);
    return true;
}

static bool date_field(struct Parser *parser, char conversion)
{
    struct tm *const time = parser->time;
    parser->has_date = true;
    switch (conversion) {
    case 'b':
    case 'B':
    case 'h':
        parser->has_month = true;
        return name(parser, MON_1, 12, &time->tm_mon) || name(parser, ABMON_1, 12, &time->tm_mon);
    case 'm':
        parser->has_month = true;
        return number(parser, 1, 12, -1, &time->tm_mon);
    case 'd':
    case 'e':
        parser->has_month_day = true;
        return number(parser, 1, 31, 0, &time->tm_mday);
    case 'C':
        parser->has_century = true;
        return number(parser, 0, 99, 0, &parser->century);
    case 'y':
        parser->has_short_year = true;
        if (!number(parser, 0, 99, 0, &time->tm_year))
            return false;
        time->tm_year += time->tm_year < 69 ? 100 : 0;
        return true;
    case 'Y':
        parser->has_short_year = false;
        return number(parser, 0, 9999, -1900, &time->tm_year);
    default:
        return false;
    }
}

// Returns the format that a conversion abbreviates, or NULL.
static const char *expansion(char conversion)
{
    switch (conversion) {
    case 'c':
        return "%a %b %e %H:%M:%S %Y";
    case 'D':
    case 'x':
        return "%m/%d/%y";
    case 'F':
        return "%Y-%m-%d";
    case 'r':
        return "%I:%M:%S %p";
    case 'R':
        return "%H:%M";
    case 'T':
    case 'X':
        return "%H:%M:%S";
    case 'n':
    case 't':
        return " ";
    default:
        return NULL;
    }
}

static bool convert(struct Parser *parser, char conversion)
{
    struct tm *const time = parser->time;
    int value = 0;
    switch (conversion) {
    case '%':
        return *parser->input++ == '%';
    case 'a':
    case 'A':
        parser->has_weekday = true;
        return name(parser, DAY_1, 7, &time->tm_wday) || name(parser, ABDAY_1, 7, &time->tm_wday);
    case 'u':
    case 'w':
        parser->has_weekday = true;
        if (!number(parser, conversion == 'u', conversion == 'u' ? 7 : 6, 0, &value))
            return false;
        time->tm_wday = value % 7;
        return true;
    case 'H':
    case 'k':
        parser->is_12_hour = false;
        return number(parser, 0, 23, 0, &time->tm_hour);
    case 'I':
    case 'l':
        parser->is_12_hour = true;
        if (!number(parser, 1, 12, 0, &value))
            return false;
        time->tm_hour = value % 12;
        return true;
    case 'p':
        if (!name(parser, AM_STR, 2, &value))
            return false;
        parser->is_pm = value;
        return true;
    case 'M':
        return number(parser, 0, 59, 0, &time->tm_min);
    case 'S':
        return number(parser, 0, 61, 0, &time->tm_sec);
    case 'j':
        parser->has_year_day = true;
        return number(parser, 1, 366, -1, &time->tm_yday);
    case 'U':
    case 'W':
        parser->has_week = true;
        parser->week_starts_on_monday = conversion == 'W';
        return number(parser, 0, 53, 0, &parser->week);
    case 's':
        return epoch_seconds(parser);
    case 'z':
        return utc_offset(parser);
    // The ISO week date and the zone name are read but not used, as in glibc.
    case 'V':
        return number(parser, 0, 53, 0, &value);
    case 'g':
        return number(parser, 0, 99, 0, &value);
    case 'G':
        value = (int)strspn(parser->input, "0123456789");
        parser->input += value;
        return value > 0;
    case 'Z':
        skip_spaces(parser);
        parser->input += strcspn(parser->input, " \t\n\v\f\r");
        return true;
    default:
        return expansion(conversion) != NULL ? parse(parser, expansion(conversion)) : date_field(parser, conversion);
    }
}

static bool parse(struct Parser *parser, const char *format)
{
    for (; *format != '\0'; format++) {
        if (isspace((unsigned char)*format)) {
            skip_spaces(parser);
        } else if (*format != '%') {
            if (*parser->input++ != *format)
                return false;
        } else {
            // The flags and the width of strftime are ignored. The C locale has no alternative representations.
            format += 1 + strspn(format + 1, "_-^#0123456789");
            if (*format == 'E' || *format == 'O') {
                const char *const allowed = *format++ == 'E' ? "cCyYxX" : "bBhdeHImMSUVWwy";
                if (strchr(allowed, *format) == NULL)
                    return false;
            }
            if (!convert(parser, *format))
                return false;
        }
    }
    return true;
}

static struct tm normalized_date(int year, int month, int day)
{
    struct tm date = {.tm_year = year, .tm_mon = month, .tm_mday = day};
    timegm(&date);
    return date;
}

static void derive_month_and_day(struct Parser *parser)
{
    const struct tm date = normalized_date(parser->time->tm_year, 0, parser->time->tm_yday + 1);
    if (!parser->has_month)
        parser->time->tm_mon = date.tm_mon;
    if (!parser->has_month_day)
        parser->time->tm_mday = date.tm_mday;
}

static void combine_fields(struct Parser *parser)
{
    struct tm *const time = parser->time;
    if (parser->is_12_hour && parser->is_pm)
        time->tm_hour += 12;
    if (parser->has_century)
        time->tm_year = (parser->century - 19) * 100 + (parser->has_short_year ? time->tm_year % 100 : 0);
    if (parser->has_date && parser->has_year_day && !parser->has_weekday)
        derive_month_and_day(parser);
    // The caller may have left the month uninitialized.
    if (parser->has_date && time->tm_mon >= 0 && time->tm_mon < 12) {
        if (!parser->has_weekday)
            time->tm_wday = normalized_date(time->tm_year, time->tm_mon, time->tm_mday).tm_wday;
        if (!parser->has_year_day)
            time->tm_yday = normalized_date(time->tm_year, time->tm_mon, 1).tm_yday + time->tm_mday - 1;
    }
    if (parser->has_week && parser->has_weekday) {
        const int start = parser->week_starts_on_monday;
        const int first_week = (7 + start - normalized_date(time->tm_year, 0, 1).tm_wday) % 7;
        if (!parser->has_year_day)
            time->tm_yday = first_week + (parser->week - 1) * 7 + (time->tm_wday - start + 7) % 7;
        derive_month_and_day(parser);
    }
}

char *strptime(const char *__restrict input, const char *__restrict format, struct tm *__restrict time)
{
    struct Parser parser = {.input = input, .time = time};
    if (!parse(&parser, format))
        return NULL;
    combine_fields(&parser);
    return (char *)parser.input;
}

// All locales have the same names and formats.
char *strptime_l(const char *__restrict input, const char *__restrict format, struct tm *__restrict time,
                 locale_t locale)
{
    (void)locale;
    return strptime(input, format, time);
}
