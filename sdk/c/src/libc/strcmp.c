// Compares strings.
#include <string.h>

#include "compare.h"

REPLACEMENT int strcmp(const char *left, const char *right)
{
    return compare_strings(left, right, UNLIMITED, MATCH_CASE);
}

REPLACEMENT int strncmp(const char *left, const char *right, size_t limit)
{
    return compare_strings(left, right, limit, MATCH_CASE);
}
