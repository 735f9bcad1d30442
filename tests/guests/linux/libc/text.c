// Parsing and formatting: times, paths, options, patterns and character sets.
#define _GNU_SOURCE
#include <getopt.h>
#include <glob.h>
#include <iconv.h>
#include <locale.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>
#include <wchar.h>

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

static void format_times(void)
{
    static const char *const formats[] = {
        "%a %A %b %B %h %c", "%C %d %D %e %F %g %G %H %I %j", "%k %l %m %M %p %P %r %R %s %S", "%T %u %U %V %w %W",
        "%x %X %y %Y %z %Z %%", "%^a %^B %#Z %#b %^c %#p", "%-d %_H %0e %-l %5d %_5m %-5j %10A %010b %6Y %12F",
        "%Ey %Od %Ec", "%Q %3N %:z %",
    };
    const time_t times[] = {1700017445, 1609459199 + 86400, 1546214400, -86400};
    char text[200];
    struct tm t;
    for (size_t i = 0; i < sizeof times / sizeof *times; i++)
        for (size_t j = 0; j < sizeof formats / sizeof *formats; j++)
            printf("%zu [%s]\n", strftime(text, sizeof text, formats[j], gmtime_r(&times[i], &t)), text);
    SHOW(strftime(text, 4, "%Y", &t) + 10 * strftime(text, 5, "%Y", &t));
    t.tm_gmtoff = -1800;
    SHOW_TEXT((strftime(text, sizeof text, "%z", &t), text));
    wchar_t wide[40];
    wcsftime(wide, 40, L"%Y %F %-d %e %b %C", &t);
    printf("%ls\n", wide);
}

static void parse_integers(void)
{
    static const char *const texts[] = {
        "", " x", "-", "0x", "0X1fg", "0778", " +12", "-1", "zz", "9223372036854775807", "9223372036854775808",
        "-9223372036854775808", "-9223372036854775809", "18446744073709551615", "18446744073709551616",
    };
    for (size_t i = 0; i < sizeof texts / sizeof *texts; i++) {
        char *end;
        errno = 0;
        const long long value = strtoll(texts[i], &end, 0);
        printf("%lld [%s] %s, ", value, end, strerror(errno));
        errno = 0;
        const unsigned long long magnitude = strtoull(texts[i], &end, i % 2 ? 10 : 36);
        printf("%llu [%s] %s\n", magnitude, end, strerror(errno));
    }
    SHOW_CALL(strtol("1", NULL, 1) - 1);
}

// `style` is 0 for getopt, 1 for getopt_long and 2 for getopt_long_only.
static void parse_options(int style, const char *options, const char *line)
{
    static int flag;
    static const struct option long_options[] = {
        {"verbose", no_argument, NULL, 'v'},    {"version", no_argument, &flag, 7}, {"out", required_argument, NULL, 'o'},
        {"output", optional_argument, NULL, 'O'}, {0},
    };
    char words[200], *argv[30] = {"program"};
    int argc = 1, index = -1;
    for (char *word = strtok(strcpy(words, line), " "); word != NULL; word = strtok(NULL, " "))
        argv[argc++] = word;
    optind = 0;
    for (int option; (option = style == 0 ? getopt(argc, argv, options) :
                      (style == 1 ? getopt_long : getopt_long_only)(argc, argv, options, long_options, &index)) != -1;) {
        printf("%d %s %d %d %d\n", option, optarg ? optarg : "-", optind, option == '?' ? optopt : 0, index);
        fflush(stdout);
    }
    for (int i = 1; i < argc; i++)
        printf("%s%s ", i == optind ? "| " : "", argv[i]);
    puts("");
    fflush(stdout);
}

static void options(void)
{
    fflush(stdout);
    dup2(STDOUT_FILENO, STDERR_FILENO);
    const char *const specifications[] = {"ab:c::v", "+ab:c::v", "-:ab:c::v"};
    for (int style = 0; style < 3; style++) {
        for (int i = 0; i < 3; i++) {
            parse_options(style, specifications[i], "-ab1 x -b 2 y - -c -cz -q z -- -a w");
            parse_options(style, specifications[i], "--verb --ver --vers f --out=1 --out 2 --outp --verbose=1 -out 3 --no -b");
            parse_options(style, specifications[i], "-v -av x y --out");
        }
    }
}

static void convert(const char *to, const char *from, const char *text, size_t length, size_t space)
{
    const iconv_t descriptor = iconv_open(to, from);
    char buffer[32], *out = buffer, *in = (char *)text;
    printf("%s from %s: ", to, from);
    if (descriptor == (iconv_t)-1) {
        puts(strerror(errno));
        return;
    }
    const long result = (long)iconv(descriptor, &in, &length, &out, &space);
    printf("%ld %s, %zu left, ", result, result < 0 ? strerror(errno) : "ok", length);
    for (const char *byte = buffer; byte < out; byte++)
        printf("%02x", (unsigned char)*byte);
    printf(" %d\n", iconv_close(descriptor));
}

static void character_sets(void)
{
    wchar_t wide;
    SHOW(setlocale(LC_ALL, "C.UTF-8") != NULL && mbtowc(&wide, "é", 2) == 2 && wide == 0xe9);
    convert("UTF-16", "UTF-8", "a😀", 5, 32);
    convert("UTF-8", "UTF-16", "\xfe\xff\0a", 4, 32);
    convert("UTF-8", "UTF-32", "a\0\0\0", 4, 32);
    convert("UCS-2", "ANSI_X3.4-1968", "a", 1, 32);
    convert("ISO-8859-1", "UTF-8", "é€", 5, 32);
    convert("ASCII//TRANSLIT", "UTF-8", "é€ß一", 10, 32);
    convert("ASCII//IGNORE", "UTF-8", "aé\xff" "b", 5, 32);
    convert("UTF-8", "CP1252", "a\x80", 2, 3);
    convert("UTF-8", "SHIFT_JIS", "\x82\xa0", 2, 32);
    convert("UTF-16BE", "UTF-8", "a\xc3", 2, 32);
    convert("UTF-8", "no such set", "", 0, 32);
}

static void files(void)
{
    const char *const names[] = {"a.c", "b.c", "b.h", "a.c"};
    for (int i = 0; i < 4; i++) {
        FILE *const file = fopen(names[i], "a");
        SHOW(ftell(file));
        fputs("text", file);
        fclose(file);
    }
    char directory[4096];
    setenv("HOME", getcwd(directory, sizeof directory), 1);
    const char *const patterns[] = {"{b,a}.{h,c}", "{x,{a,b}}*", "{x,y}", "~/*.h", "{a.c"};
    for (int i = 0; i < 5; i++) {
        glob_t found;
        const int result = glob(patterns[i], GLOB_BRACE | GLOB_TILDE, NULL, &found);
        printf("%s: %d", patterns[i], result);
        for (size_t j = 0; result == 0 && j < found.gl_pathc; j++)
            printf(" %s", basename(found.gl_pathv[j]));
        puts("");
        globfree(&found);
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
    format_times();
    parse_integers();
    character_sets();
    files();
    error_messages();
    options();
}
