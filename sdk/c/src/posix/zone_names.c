// The variables that tzset sets. They are in an object of their own, because programs that do not use them may
// define the same names.
#include <time.h>

#include "zone.h"

long timezone;
int daylight;
char *tzname[2] = {"UTC", "UTC"};

void faasm_zone_publish(const char *const names[2], long seconds_west, int has_dst)
{
    tzname[0] = (char *)names[0];
    tzname[1] = (char *)names[1];
    timezone = seconds_west;
    daylight = has_dst;
}

void tzset(void) { faasm_zone_refresh(); }
