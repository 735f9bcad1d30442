// Time zones, from a POSIX TZ string or a TZif file (RFC 9636).
#ifndef FAASM_SRC_POSIX_ZONE_H
#define FAASM_SRC_POSIX_ZONE_H

#include <stddef.h>
#include <stdint.h>

#define HOUR 3600
#define DAY (24 * HOUR)

// A local time type, such as CEST.
struct zone_type {
    // Seconds ahead of UTC.
    int offset;
    int is_dst;
    // Valid for the rest of the program, because it is stored in tm_zone.
    const char *name;
};

// A transition that occurs every year.
struct zone_change {
    // 'M': weekday `day` in a week of a month. 'J': day of the year from 1, never counting February 29.
    // 0: day of the year from 0.
    char form;
    int month, week, day;
    // Seconds after local midnight. May be negative or exceed a day.
    int time;
};

// A parsed TZ string. Index 0 is standard time and index 1 is daylight saving time.
struct zone_rule {
    int has_dst;
    struct zone_type types[2];
    struct zone_change starts[2];
};

struct zone_transition {
    int64_t time;
    struct zone_type type;
};

struct zone {
    // Applies before the first transition.
    struct zone_type initial;
    // In ascending order of time. Allocated with malloc.
    struct zone_transition *transitions;
    size_t count;
    // The rule applies from the last transition on.
    int has_rule;
    struct zone_rule rule;
};

// Returns a permanent copy of an abbreviation, or "" if memory is exhausted.
const char *faasm_zone_intern(const char *name, size_t length);

// Parses a TZ string. As in glibc, an invalid one keeps what precedes the error.
struct zone_rule faasm_zone_parse_rule(const char *text);
struct zone_type faasm_zone_apply_rule(const struct zone_rule *rule, int64_t time);

// Returns 0 if the file cannot be read or is not a valid TZif file. May change errno.
int faasm_zone_read_file(const char *path, struct zone *zone);

// Loads the zone that TZ selects, if TZ has changed.
void faasm_zone_refresh(void);
// Returns tzname[is_dst] for the current TZ.
const char *faasm_zone_name(int is_dst);
// Sets tzname, timezone and daylight.
void faasm_zone_publish(const char *const names[2], long seconds_west, int has_dst);

// The parts of the libc that the SDK replaces or uses.
struct tm;
void __secs_to_zone(long long time, int is_local, int *is_dst, int *offset, long *other, const char **name);
const char *__tm_to_tzname(const struct tm *time);
int __secs_to_tm(long long time, struct tm *into);
long long __tm_to_secs(const struct tm *time);

#endif
