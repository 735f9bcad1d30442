// Parsing and formatting: times, paths, options, patterns and character sets.
#define _GNU_SOURCE
#include <stdlib.h>
#include <time.h>

#include "report.h"

static void gnu_basename(void)
{
    char path[] = "/usr/lib/";
    SHOW_TEXT(basename(path));
    SHOW_TEXT(basename("/usr/lib"));
}

// This header replaces the GNU function, so it follows the test above.
#include <libgen.h>

static void posix_basename(void)
{
    char path[] = "/usr/lib/";
    SHOW_TEXT(basename(path));
    SHOW_TEXT(basename(NULL));
    SHOW_TEXT(dirname(NULL));
}

static void parse_times(void)
{
    static const char *const cases[][2] = {
        {"2024-02-29 13:04:59 +0530", "%F %T %z"}, {"1700000000 rest", "%s"}, {"-08:00", "%z"}, {"Z", "%z"},
        {"+01", "%z"}, {"+1", "%z"}, {"+0160", "%z"}, {"Tue Mar  5 07:08:09 2019", "%c"}, {"12/31/68", "%D"},
        {"01/01/69", "%x"}, {"12:30:00 am", "%r"}, {"PM 3", "%p %l"}, {" 7", "%k"}, {"2023 060", "%Y %j"},
        {"2021 10 Wed", "%Y %U %a"}, {"2021 10 7", "%Y %W %u"}, {"19 05", "%C %y"}, {"20", "%C"},
        {"2020-W53-4", "%G-W%V-%u"}, {"sePtember 9", "%B %e"}, {"20240131", "%Y%m%d"}, {"CEST 5", "%Z %d"},
        {"5/6", "%-d/%_m"}, {"2001 02", "%EY %Om"}, {"1", "%Ed"}, {"13", "%m"}, {"45", "%d"}, {"24", "%H"},
        {"61", "%S"}, {"100%", "%j%%"}, {"a \t b", "a%nb"}, {"", "%d"}, {"1", "%Q"}, {"1", "%"}, {"23:59", "%R"},
    };
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct tm t = {0};
        const char *const rest = strptime(cases[i][0], cases[i][1], &t);
        printf("strptime(%s, %s): ", cases[i][0], cases[i][1]);
        if (rest == NULL)
            puts("fails");
        else
            printf("%d-%d-%d %d:%d:%d weekday %d day %d offset %ld rest [%s]\n", t.tm_year, t.tm_mon, t.tm_mday,
                   t.tm_hour, t.tm_min, t.tm_sec, t.tm_wday, t.tm_yday, (long)t.tm_gmtoff, rest);
    }
}

static void error_messages(void)
{
    const int errors[] = {0, EIO, ENOMEM, EBUSY, ENOTSUP, ETIMEDOUT, ERANGE, ESHUTDOWN, ENODATA, -5, 4000};
    for (size_t i = 0; i < sizeof errors / sizeof *errors; i++)
        puts(strerror(errors[i]));
}

int main(void)
{
    setenv("TZ", "UTC0", 1);
    gnu_basename();
    posix_basename();
    parse_times();
    error_messages();
}
