// POSIX TZ strings, such as CET-1CEST,M3.5.0,M10.5.0/3, with the extensions of RFC 9636.
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "zone.h"

// POSIX requires at least three characters in an abbreviation.
#define MIN_NAME_LENGTH 3
// No valid field is larger, and the limit prevents overflows.
#define MAX_NUMBER 999
#define LETTERS "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"

struct interned {
    struct interned *next;
    char name[];
};

const char *faasm_zone_intern(const char *name, size_t length)
{
    static struct interned *all;
    struct interned *entry = all;
    while (entry != NULL && (strncmp(entry->name, name, length) != 0 || entry->name[length] != '\0'))
        entry = entry->next;
    if (entry != NULL)
        return entry->name;
    entry = malloc(sizeof *entry + length + 1);
    if (entry == NULL)
        return "";
    memcpy(entry->name, name, length);
    entry->name[length] = '\0';
    entry->next = all;
    all = entry;
    return entry->name;
}

static int is_digit(char c) { return c >= '0' && c <= '9'; }

static int skip(const char **text, char c)
{
    const int found = **text == c;
    *text += found;
    return found;
}

static int parse_name(const char **text, const char **name)
{
    const int quoted = **text == '<';
    const char *start = *text + quoted;
    const size_t length = strspn(start, quoted ? LETTERS "0123456789+-" : LETTERS);
    if (length < MIN_NAME_LENGTH || (quoted && start[length] != '>'))
        return 0;
    *name = faasm_zone_intern(start, length);
    *text = start + length + quoted;
    return 1;
}

static int parse_number(const char **text)
{
    int number = 0;
    for (; is_digit(**text); (*text)++) {
        number = number * 10 + (**text - '0');
        number = number > MAX_NUMBER ? MAX_NUMBER : number;
    }
    return number;
}

// Parses [+-]hh[:mm[:ss]] into seconds.
static int parse_time(const char **text, int *seconds)
{
    const int sign = **text == '-' ? -1 : 1;
    const int has_sign = **text == '-' || **text == '+';
    if (!is_digit((*text)[has_sign]))
        return 0;
    *text += has_sign;
    *seconds = sign * parse_number(text) * HOUR;
    for (int unit = 60; unit > 0 && skip(text, ':'); unit /= 60)
        *seconds += sign * parse_number(text) * unit;
    return 1;
}

static struct zone_change parse_change(const char **text)
{
    struct zone_change change = {.time = 2 * HOUR};
    skip(text, ',');
    if (**text == 'M' || **text == 'J')
        change.form = *(*text)++;
    change.day = parse_number(text);
    if (change.form == 'M') {
        change.month = change.day - 1;
        skip(text, '.');
        change.week = parse_number(text);
        skip(text, '.');
        change.day = parse_number(text);
    }
    if (skip(text, '/'))
        parse_time(text, &change.time);
    return change;
}

struct zone_rule faasm_zone_parse_rule(const char *text)
{
    struct zone_rule rule = {.types = {{.name = ""}, {.is_dst = 1, .name = ""}}};
    struct zone_type *standard = &rule.types[0], *dst = &rule.types[1];
    int west;
    if (!parse_name(&text, &standard->name) || !parse_time(&text, &west))
        return rule;
    standard->offset = dst->offset = -west;
    dst->name = standard->name;
    if (!parse_name(&text, &dst->name))
        return rule;
    rule.has_dst = 1;
    dst->offset = parse_time(&text, &west) ? -west : standard->offset + HOUR;
    // Without dates, those of the United States apply.
    if (text[0] != ',' || text[1] == '\0')
        text = ",M3.2.0,M11.1.0";
    rule.starts[1] = parse_change(&text);
    rule.starts[0] = parse_change(&text);
    return rule;
}

// Returns the local time of a change, as seconds since 1970. `year` counts from 1900.
static int64_t local_time_of(struct zone_change change, int year)
{
    struct tm date = {.tm_year = year, .tm_mon = change.month, .tm_mday = 1};
    int64_t time = __tm_to_secs(&date);
    if (change.form == 'M') {
        // 1970-01-01 was a Thursday.
        const int weekday = (int)((time / DAY % 7 + 11) % 7);
        time += ((change.day - weekday + 7) % 7 + 7 * (change.week - 1)) * (int64_t)DAY;
        // Week 5 means the last week of the month.
        date.tm_mon++;
        if (time >= __tm_to_secs(&date))
            time -= 7 * DAY;
    } else if (change.form == 'J') {
        const int is_leap = year % 4 == 0 && (year % 100 != 0 || (year + 1900LL) % 400 == 0);
        time += (change.day - 1 + (is_leap && change.day > 59)) * DAY;
    } else {
        time += change.day * DAY;
    }
    return time + change.time;
}

struct zone_type faasm_zone_apply_rule(const struct zone_rule *rule, int64_t time)
{
    struct tm date;
    if (!rule->has_dst || __secs_to_tm(time + rule->types[0].offset, &date) != 0)
        return rule->types[0];
    const int64_t start = local_time_of(rule->starts[1], date.tm_year) - rule->types[0].offset;
    const int64_t end = local_time_of(rule->starts[0], date.tm_year) - rule->types[1].offset;
    // In the southern hemisphere, daylight saving time spans the new year.
    return rule->types[start <= end ? time >= start && time < end : time >= start || time < end];
}
