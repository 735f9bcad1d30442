// The length of a string, and the first occurrence of a byte in memory.
#include <string.h>

#include "scan.h"

REPLACEMENT size_t strlen(const char *text) { return scan(text, UNLIMITED, match_byte, byte_pattern(0)); }

REPLACEMENT size_t strnlen(const char *text, size_t limit)
{
    const size_t length = limit != 0 ? scan(text, limit, match_byte, byte_pattern(0)) : 0;
    return length < limit ? length : limit;
}

REPLACEMENT void *memchr(const void *memory, int byte, size_t size)
{
    const size_t offset = size != 0 ? scan(memory, size, match_byte, byte_pattern(byte)) : 0;
    return offset < size ? (char *)memory + offset : NULL;
}
