// Local time by a TZ in the form of POSIX, as CET-1CEST,M3.5.0,M10.5.0/3. Without one, or with the name of a
// place, it is UTC. The libc's localtime, mktime and strftime ask here; its own knows UTC only.
#include <ctype.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "../locked.h"

#define HOUR 3600
#define DAY (24 * HOUR)

// A day of each year and the time on it: M, the weekday `day` of a week of a month; J, the day of the year
// from 1 on, which is never February 29; or 0, that from 0 on.
struct Change {
    char form;
    int month, week, day, time;
};

// Of winter and summer: its name, how far it is ahead of UTC, and when it begins.
struct Time {
    char name[16];
    int ahead;
    struct Change begins;
};

const char __utc[] = "GMT";
static struct Time times[2] = {{.name = "UTC"}, {.name = "UTC"}};
static int has_summer;
static char known[64];
LOCK(zone);

// Only linked into programs that use what it sets.
__attribute__((weak)) void faasm_set_timezone(char *winter, char *summer, long behind, int has_summer);
void faasm_look_at_zone(void);
void __secs_to_zone(long long at, int local, int *summer, int *ahead, long *other, const char **name);
const char *__tm_to_tzname(const struct tm *time);

static int read_name(const char **from, char *into)
{
    const int quoted = **from == '<';
    size_t length = 0;
    for (*from += quoted; quoted ? **from != '>' && **from != '\0' : isalpha((unsigned char)**from); (*from)++)
        if (length < sizeof times[0].name - 1)
            into[length++] = **from;
    into[length] = '\0';
    *from += quoted && **from == '>';
    return length >= 3;
}

static int read_number(const char **from)
{
    char *end;
    const long number = strtol(*from, &end, 10);
    *from = end;
    return (int)number;
}

// Hours, and what may follow of minutes and seconds.
static int read_time(const char **from)
{
    const int sign = **from == '-' ? -1 : 1;
    *from += **from == '-' || **from == '+';
    int seconds = 0;
    for (int unit = HOUR; unit > 0; unit /= 60) {
        seconds += read_number(from) * unit;
        if (**from != ':')
            break;
        (*from)++;
    }
    return sign * seconds;
}

static struct Change read_change(const char **from)
{
    struct Change change = {.time = 2 * HOUR};
    *from += **from == ',';
    if (**from == 'M' || **from == 'J')
        change.form = *(*from)++;
    change.day = read_number(from);
    if (change.form == 'M') {
        change.month = change.day - 1;
        *from += **from == '.';
        change.week = read_number(from);
        *from += **from == '.';
        change.day = read_number(from);
    }
    if (**from == '/') {
        (*from)++;
        change.time = read_time(from);
    }
    return change;
}

static void read_zone(const char *text)
{
    times[0] = times[1] = (struct Time){.name = "UTC"};
    has_summer = 0;
    struct Time winter = {0}, summer = {0};
    text += *text == ':';
    if (!read_name(&text, winter.name) || *text == '\0' || strchr("+-0123456789", *text) == NULL)
        return;
    winter.ahead = -read_time(&text);
    times[0] = times[1] = winter;
    if (!read_name(&text, summer.name))
        return;
    summer.ahead = *text == ',' || *text == '\0' ? winter.ahead + HOUR : -read_time(&text);
    // Without a rule it is that of the United States, as elsewhere.
    text = *text == ',' ? text : ",M3.2.0,M11.1.0";
    summer.begins = read_change(&text);
    times[0].begins = read_change(&text);
    times[1] = summer;
    has_summer = 1;
}

void faasm_look_at_zone(void)
{
    LOCKED(zone);
    const char *text = getenv("TZ");
    text = text != NULL ? text : "";
    if (strncmp(text, known, sizeof known - 1) == 0)
        return;
    strncpy(known, text, sizeof known - 1);
    read_zone(known);
    if (faasm_set_timezone != NULL)
        faasm_set_timezone(times[0].name, times[1].name, -times[0].ahead, has_summer);
}

// When it is in a year, on the clock that is changed.
static time_t when(struct Change change, int year)
{
    struct tm first = {.tm_year = year, .tm_mon = change.month, .tm_mday = 1};
    time_t at = timegm(&first);
    const int leap = year % 4 == 0 && (year % 100 != 0 || year % 400 == 100);
    if (change.form == 'M') {
        at += ((change.day - first.tm_wday + 7) % 7 + 7 * (change.week - 1)) * DAY;
        // The fifth week is the last one.
        struct tm found;
        if (gmtime_r(&at, &found)->tm_mon != change.month)
            at -= 7 * DAY;
    } else if (change.form == 'J') {
        at += (change.day - 1 + (leap && change.day > 59)) * DAY;
    } else {
        at += change.day * DAY;
    }
    return at + change.time;
}

static int is_summer(time_t at, int local)
{
    if (!has_summer)
        return 0;
    // What a local clock leaves out counts as winter, what it shows twice as summer.
    const time_t by_summer = at + (local ? 0 : times[1].ahead);
    const time_t by_winter = by_summer - (times[1].ahead - times[0].ahead);
    struct tm day;
    const int year = gmtime_r(&by_winter, &day)->tm_year;
    const time_t begins = when(times[1].begins, year), ends = when(times[0].begins, year);
    return begins < ends ? by_winter >= begins && by_summer < ends
                         : by_winter >= begins || by_summer < ends;
}

// What holds at a time, which may be given as the local clock has it; and how far the other one is ahead.
void __secs_to_zone(long long at, int local, int *summer, int *ahead, long *other, const char **name)
{
    LOCKED(zone);
    faasm_look_at_zone();
    *summer = is_summer(at, local);
    *ahead = times[*summer].ahead;
    *name = times[*summer].name;
    if (other != NULL)
        *other = times[!*summer].ahead;
}

// A program may have made the time itself, and left the name as it was.
const char *__tm_to_tzname(const struct tm *time)
{
    const char *name = time->__tm_zone;
    return name == __utc || name == times[0].name || name == times[1].name ? name : "";
}
