// The current time zone, which TZ selects as in glibc: a file in the zone database, a path, or a POSIX TZ string.
// The libc's localtime calls __secs_to_zone. Its own version knows only UTC.
#include <errno.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "../locked.h"
#include "../snapshot.h"
#include "zone.h"

#define DEFAULT_DIRECTORY "/usr/share/zoneinfo"
#define DEFAULT_FILE "/etc/localtime"
// mktime needs one probe per nearby transition, and a few more to detect a gap.
#define MAX_PROBES 6
// The search for a time with a requested tm_isdst uses steps that are shorter than any period of standard or
// daylight saving time, and extends over about seven years in each direction.
#define SEARCH_STEP (7 * DAY - HOUR)
#define SEARCH_STEPS 381

// Defined only in programs that use tzname, timezone, daylight or tzset.
#pragma weak faasm_zone_publish

LOCK(zone_lock);
static struct zone zone;
// The value of TZ for which `zone` was loaded.
static char *loaded_for;
// The last standard time and the last daylight saving time of the zone's history, and whether it has the latter.
static struct zone_type latest[2];
static int has_dst;
// The values of tzname.
static const char *names[2];

static void publish(const char *standard, const char *dst, int offset, int daylight)
{
    names[0] = standard;
    names[1] = dst;
    if (faasm_zone_publish != NULL)
        faasm_zone_publish(names, -(long)offset, daylight);
}

static int read_named_file(const char *name)
{
    if (name[0] == '/')
        return faasm_zone_read_file(name, &zone);
    const char *directory = getenv("TZDIR");
    if (directory == NULL || directory[0] == '\0')
        directory = DEFAULT_DIRECTORY;
    char path[PATH_MAX];
    if (strlen(directory) + strlen(name) + 2 > sizeof path)
        return 0;
    return faasm_zone_read_file(strcat(strcat(strcpy(path, directory), "/"), name), &zone);
}

static void load(const char *setting)
{
    free(zone.transitions);
    setting += setting[0] == ':';
    const int defaults_to_utc = setting[0] == '\0' || strcmp(setting, DEFAULT_FILE) == 0;
    if (setting[0] == '\0' || !read_named_file(setting)) {
        zone = (struct zone){.has_rule = 1, .rule = faasm_zone_parse_rule(defaults_to_utc ? "UTC0" : setting)};
        zone.initial = zone.rule.types[0];
    }
    latest[0] = zone.initial;
    has_dst = 0;
    for (size_t i = 0; i < zone.count; i++) {
        latest[zone.transitions[i].type.is_dst] = zone.transitions[i].type;
        has_dst |= zone.transitions[i].type.is_dst;
    }
    if (zone.has_rule && (zone.rule.has_dst || zone.count == 0)) {
        memcpy(latest, zone.rule.types, sizeof latest);
        has_dst = zone.rule.has_dst;
    } else if (!has_dst) {
        latest[1] = latest[0];
    }
    publish(latest[0].name, latest[1].name, latest[0].offset, has_dst);
}

void faasm_zone_refresh(void)
{
    LOCKED(zone_lock);
    const char *setting = getenv("TZ");
    if (setting == NULL)
        setting = DEFAULT_FILE;
    if (loaded_for != NULL && strcmp(setting, loaded_for) == 0)
        return;
    const int saved_errno = errno;
    free(loaded_for);
    loaded_for = strdup(setting);
    load(setting);
    errno = saved_errno;
}

// A program that called tzset in its initialization expects tzname to describe the call's zone.
void faasm_restore_zone(void)
{
    if (loaded_for != NULL)
        faasm_zone_refresh();
}

const char *faasm_zone_name(int is_dst)
{
    LOCKED(zone_lock);
    faasm_zone_refresh();
    return names[is_dst];
}

// Returns the number of transitions up to and including `time`.
static size_t transitions_until(int64_t time)
{
    size_t low = 0, high = zone.count;
    while (low < high) {
        const size_t middle = low + (high - low) / 2;
        if (zone.transitions[middle].time <= time)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

static struct zone_type type_at(int64_t time)
{
    const size_t past = transitions_until(time);
    if (past == zone.count && zone.has_rule)
        return faasm_zone_apply_rule(&zone.rule, time);
    return past == 0 ? zone.initial : zone.transitions[past - 1].type;
}

// As in glibc, each conversion sets tzname to the abbreviations that were in use at about that time.
static void publish_names_at(int64_t time, struct zone_type type)
{
    size_t next = transitions_until(time);
    if (next == zone.count && zone.has_rule) {
        const struct zone_type *types = zone.rule.types;
        publish(types[0].name, types[1].name, types[0].offset, zone.rule.has_dst);
        return;
    }
    while (next < zone.count && zone.transitions[next].type.is_dst == type.is_dst)
        next++;
    const char *other = type.name;
    if (next < zone.count)
        other = zone.transitions[next].type.name;
    else if (zone.has_rule && zone.rule.has_dst)
        other = zone.rule.types[!type.is_dst].name;
    publish(type.is_dst ? other : type.name, type.is_dst ? type.name : other, latest[0].offset, has_dst);
}

// Returns the UTC offset with which to interpret a local time, like glibc's mktime. A time that occurs twice gets the
// offset that is found first from the previous result. A skipped time is interpreted as the clock would have shown it
// without the transition, unless `is_dst` requests otherwise.
static int offset_for_local(int64_t local, int is_dst)
{
    static int previous;
    int offset = previous, earlier[2] = {offset, offset}, was_dst = 0;
    struct zone_type type = type_at(local - offset);
    for (int probes = 1; type.offset != offset; probes++) {
        const int is_gap = offset == earlier[0] && offset != earlier[1];
        const int is_preferred = is_dst < 0 ? type.is_dst >= was_dst : type.is_dst != (is_dst > 0);
        if ((is_gap && is_preferred) || probes == MAX_PROBES)
            return previous = offset;
        earlier[0] = earlier[1];
        earlier[1] = offset;
        was_dst = type.is_dst;
        offset = type.offset;
        type = type_at(local - offset);
    }
    if (is_dst < 0 || type.is_dst == (is_dst > 0))
        return previous = offset;
    for (int64_t distance = SEARCH_STEP; distance <= SEARCH_STEPS * SEARCH_STEP; distance += SEARCH_STEP) {
        for (int direction = -1; direction <= 1; direction += 2) {
            const struct zone_type nearby = type_at(local - offset + direction * distance);
            if (nearby.is_dst != type.is_dst)
                return previous = nearby.offset;
        }
    }
    return previous = offset + (is_dst > 0 ? HOUR : -HOUR);
}

// `is_local` and `other` serve only the libc's mktime, which the one below replaces.
void __secs_to_zone(long long time, int is_local, int *is_dst, int *offset, long *other, const char **name)
{
    LOCKED(zone_lock);
    faasm_zone_refresh();
    if (is_local)
        time -= offset_for_local(time, -1);
    const struct zone_type type = type_at(time);
    publish_names_at(time, type);
    *is_dst = type.is_dst;
    *offset = type.offset;
    *name = type.name;
    if (other != NULL)
        *other = latest[!type.is_dst].offset;
}

__attribute__((weak)) time_t mktime(struct tm *fields)
{
    LOCKED(zone_lock);
    faasm_zone_refresh();
    // Seconds outside a minute are elapsed time, so they are added after the conversion.
    struct tm local = *fields;
    local.tm_sec = local.tm_sec < 0 ? 0 : local.tm_sec > 59 ? 59 : local.tm_sec;
    const int64_t seconds = __tm_to_secs(&local);
    const time_t time = seconds - offset_for_local(seconds, fields->tm_isdst) + fields->tm_sec - local.tm_sec;
    if (localtime_r(&time, &local) == NULL)
        return -1;
    *fields = local;
    return time;
}

__attribute__((weak)) time_t timelocal(struct tm *fields) { return mktime(fields); }
