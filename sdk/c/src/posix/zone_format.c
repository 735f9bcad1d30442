// What the libc's gmtime and strftime need of time zones. It is separate from zone.c, so that programs that use only
// these, such as all that use C++ streams, do not link the code that reads files.
#include <time.h>

#include "zone.h"

#define WASM_PAGE_SIZE 65536

#pragma weak faasm_zone_name

const char __utc[] = "GMT";

// Returns the text of %Z. A program that fills in a struct tm may leave tm_zone uninitialised.
const char *__tm_to_tzname(const struct tm *time)
{
    const char *name = time->__tm_zone;
    const int is_in_memory = (uintptr_t)name / WASM_PAGE_SIZE < __builtin_wasm_memory_size(0);
    if (name != NULL && is_in_memory && name[0] != '\0')
        return name;
    return faasm_zone_name != NULL ? faasm_zone_name(time->tm_isdst > 0) : "";
}
