// The first occurrence of a character in a string.
#define _GNU_SOURCE
#include <string.h>

#include "scan.h"

INLINE v128_t match_byte_or_end(v128_t bytes, Pattern pattern)
{
    return wasm_u8x16_min(bytes, match_byte(bytes, pattern));
}

REPLACEMENT char *strchr(const char *text, int character)
{
    text += scan(text, UNLIMITED, match_byte_or_end, byte_pattern(character));
    return *text == (char)character ? (char *)text : NULL;
}

// The libc calls the function by this name.
REPLACEMENT char *__strchrnul(const char *text, int character)
{
    return (char *)text + scan(text, UNLIMITED, match_byte_or_end, byte_pattern(character));
}

char *strchrnul(const char *text, int character) ALIAS_OF(__strchrnul);
