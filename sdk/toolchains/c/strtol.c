// strtol and its kin read through a stream, which is another struct with threads. The package has them only in Zig.
#include <inttypes.h>
#include <limits.h>
#include <stdlib.h>

#include "intscan.h"
#include "shgetc.h"

// `limit` is the least value of a signed type, and the greatest of an unsigned one.
static unsigned long long scan(const char *text, char **end, int base, unsigned long long limit)
{
    FILE stream;
    sh_fromstring(&stream, text);
    shlim(&stream, 0);
    const unsigned long long value = __intscan(&stream, base, 1, limit);
    if (end != NULL)
        *end = (char *)text + shcnt(&stream);
    return value;
}

#define READS(type, name, limit)                                                                  \
    type name(const char *restrict text, char **restrict end, int base)                           \
    {                                                                                             \
        return (type)scan(text, end, base, limit);                                                \
    }
READS(long, strtol, (unsigned long)LONG_MIN)
READS(unsigned long, strtoul, ULONG_MAX)
READS(long long, strtoll, (unsigned long long)LLONG_MIN)
READS(unsigned long long, strtoull, ULLONG_MAX)
READS(intmax_t, strtoimax, (unsigned long long)LLONG_MIN)
READS(uintmax_t, strtoumax, ULLONG_MAX)
