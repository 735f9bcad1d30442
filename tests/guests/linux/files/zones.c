// Local time from the zone database. It uses only dates whose rules have been stable for years, because the machine
// that runs the native program may have another release of the database.
#define _GNU_SOURCE
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#define DATABASE "/usr/share/zoneinfo"
#define COUNT(array) (sizeof array / sizeof *array)

static const time_t summer = 1720000000;

static void select_zone(const char *zone)
{
    setenv("TZ", zone, 1);
    tzset();
}

static void print_fields(const struct tm *fields)
{
    char text[64];
    strftime(text, sizeof text, "%a %F %T %Z %z", fields);
    printf("%s, dst %d, offset %ld\n", text, fields->tm_isdst, (long)fields->tm_gmtoff);
}

static void print_variables(void)
{
    printf("  tzname %s %s, timezone %ld, daylight %d\n", tzname[0], tzname[1], timezone, daylight);
}

static void conversions(void)
{
    const char *zones[] = {"Asia/Tokyo", ":Europe/London", "America/New_York", "Australia/Lord_Howe", "Asia/Kathmandu",
                           DATABASE "/America/Argentina/Buenos_Aires", "Etc/GMT+5", "UTC", "<+0330>-3:30"};
    // Before the first transition, historic times, the two sides of a transition, and times that need the footer.
    const time_t times[] = {-5000000000, -650000000, 0, 1000000000, 1711846799, 1711846800, summer, 4118083200};
    for (size_t i = 0; i < COUNT(zones); i++) {
        select_zone(zones[i]);
        printf("%s\n", zones[i]);
        print_variables();
        for (size_t j = 0; j < COUNT(times); j++) {
            struct tm fields = *localtime(&times[j]);
            print_fields(&fields);
            printf("  round trip %d\n", mktime(&fields) == times[j]);
        }
        print_variables();
        printf("%s", ctime(&summer));
    }
}

static void make_time(int year, int month, int day, int hour)
{
    for (int is_dst = -1; is_dst <= 1; is_dst++) {
        // The result for a repeated time depends on the previous call.
        mktime(&(struct tm){.tm_year = year - 1900, .tm_mon = month - 1, .tm_mday = day - 2, .tm_isdst = -1});
        struct tm fields = {.tm_year = year - 1900, .tm_mon = month - 1, .tm_mday = day, .tm_hour = hour,
                            .tm_min = 30, .tm_isdst = is_dst};
        printf("mktime with dst %d: %lld, ", is_dst, (long long)mktime(&fields));
        print_fields(&fields);
    }
}

static void gaps_and_overlaps(void)
{
    const char *zones[] = {"America/New_York", "EST5EDT,M3.2.0,M11.1.0"};
    for (size_t i = 0; i < COUNT(zones); i++) {
        select_zone(zones[i]);
        make_time(2024, 3, 10, 2);
        make_time(2024, 11, 3, 1);
        make_time(2024, 1, 15, 12);
        make_time(2023, 19, 35, -3);
    }
    select_zone("Europe/Berlin");
    make_time(2050, 3, 27, 2);
    make_time(2050, 10, 30, 2);
}

static void copy(const char *from, const char *to, size_t limit)
{
    char bytes[8192];
    FILE *in = fopen(from, "r"), *out = fopen(to, "w");
    if (in == NULL || out == NULL)
        exit(1);
    const size_t size = fread(bytes, 1, sizeof bytes, in);
    fwrite(bytes, 1, size < limit ? size : limit, out);
    fclose(in);
    fclose(out);
}

static void own_files(void)
{
    select_zone("Asia/Tokyo");
    const struct tm earlier = *localtime(&summer);
    char *directory = getcwd(NULL, 0);
    copy(DATABASE "/Asia/Kolkata", "Own", 8192);
    copy(DATABASE "/Asia/Kolkata", "Truncated", 100);
    setenv("TZDIR", directory, 1);
    const char *zones[] = {"Own", "Truncated", "Europe/Paris", ""};
    for (size_t i = 0; i < COUNT(zones); i++) {
        select_zone(zones[i]);
        printf("%s: offset %ld\n", zones[i], (long)localtime(&summer)->tm_gmtoff);
    }
    unsetenv("TZDIR");
    printf("tm_zone survives: %s\n", earlier.tm_zone);
    free(directory);
}

static void database(void)
{
    int has_tokyo = 0, count = 0;
    DIR *asia = opendir(DATABASE "/Asia");
    for (struct dirent *entry; asia != NULL && (entry = readdir(asia)) != NULL; count++)
        has_tokyo |= strcmp(entry->d_name, "Tokyo") == 0 && entry->d_type == DT_REG;
    printf("listed %d %d\n", has_tokyo, count > 50);
    const char *paths[] = {DATABASE "/Europe/Paris", "/etc/passwd", "/etc/group", "/etc/hosts"};
    for (size_t i = 0; i < COUNT(paths); i++) {
        struct stat by_name, by_descriptor;
        const int fd = open(paths[i], O_RDONLY);
        const int is_found = stat(paths[i], &by_name) == 0 && fstat(fd, &by_descriptor) == 0;
        const off_t end = lseek(fd, 0, SEEK_END);
        printf("%s: sizes agree %d\n", paths[i], is_found && by_name.st_size == end && by_descriptor.st_size == end);
        close(fd);
    }
    printf("names are case-sensitive: %d\n", access(DATABASE "/asia/tokyo", F_OK) != 0 && errno == ENOENT);
}

int main(void)
{
    conversions();
    gaps_and_overlaps();
    own_files();
    database();
    return 0;
}
