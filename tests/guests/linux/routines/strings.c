// The string functions, for all lengths and alignments, and at the end of the memory.
// cc: -fno-builtin
#define _GNU_SOURCE
#include <ctype.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "digest.h"

#ifndef ROUNDS
#define ROUNDS 30000
#endif
enum { REGION = 65536, MAX_LENGTH = 5000 };

static char *new_region(void)
{
#ifdef __wasm__
    // The last region ends where the memory does.
    return (char *)(__builtin_wasm_memory_grow(0, 1) * REGION);
#else
    return malloc(REGION);
#endif
}

// Space for `size` bytes at the start of a region, at its end, or across a page boundary.
static char *place(char *region, size_t size)
{
    switch (random_below(4)) {
    case 0: return region + random_below(40);
    case 1: return region + REGION - size;
    case 2: return region + REGION - size - random_below(40);
    default: return region + 8192 - random_below(300);
    }
}

static size_t random_length(void)
{
    const unsigned limits[] = {4, 20, 40, 70, 140, 140, 600, MAX_LENGTH};
    return random_below(limits[random_below(8)]);
}

static char random_character(unsigned variety)
{
    const char characters[] = "abAB\xe1\xc1@[`{zZ\x80\xff\x01\x7f";
    return variety <= 16 ? characters[random_below(variety)] : (char)(1 + random_below(255));
}

static void digest_position(const void *found, const char *text) { digest(found ? (const char *)found - text : -1); }

static void digest_sign(int value) { digest((value > 0) - (value < 0)); }

static void scan(const char *text, size_t length, char character)
{
    const size_t limit = random_below(length + 2);
    digest(strlen(text));
    digest(strnlen(text, limit));
    digest(strnlen(text, SIZE_MAX / 2));
    digest_position(strchr(text, character), text);
    digest_position(strchrnul(text, character), text);
    digest_position(strrchr(text, character), text);
    digest_position(memchr(text, character, limit), text);
    digest_position(memchr(text, 0, SIZE_MAX / 2), text);
    digest_position(memrchr(text, character, limit), text);
    digest_position(memrchr(text + limit, character, length + 1 - limit), text);
}

static void compare(const char *left, const char *right, size_t common)
{
    const size_t limit = random_below(common + 2);
    digest_sign(strcmp(left, right));
    digest_sign(strncmp(left, right, limit));
    digest_sign(strncmp(left, right, SIZE_MAX / 2));
    digest_sign(strcasecmp(left, right));
    digest_sign(strncasecmp(left, right, limit));
    digest_sign(memcmp(left, right, limit));
    digest_sign(memcmp(left + limit, right + limit, common + 1 - limit));
    digest(bcmp(left, right, common) != 0);
}

static void search(const char *text, size_t length, const char *needle)
{
    digest_position(strstr(text, needle), text);
    digest_position(strcasestr(text, needle), text);
    digest_position(memmem(text, length, needle, strlen(needle)), text);
    digest_position(memmem(text, length + 1, needle, strlen(needle) + 1), text);
    digest(strspn(text, needle));
    digest(strcspn(text, needle));
    digest_position(strpbrk(text, needle), text);
}

static void copy(const char *text, size_t length)
{
    static char buffer[2 * MAX_LENGTH + 64];
    char *const to = buffer + random_below(16);
    const size_t limit = random_below(length + 20), size = 2 * length + 64;
    memset(buffer, '#', size);
    switch (random_below(5)) {
    case 0: digest_position(strcat(strcpy(to, text), text), to); break;
    case 1: digest_position(stpcpy(to, text), to); break;
    case 2: digest_position(strncpy(to, text, limit), to); break;
    case 3: digest_position(stpncpy(to, text, limit), to); break;
    default: digest_position(strncat(strcpy(to, "start"), text, limit), to);
    }
    memmove(buffer + 1, buffer, size - 1);
    for (size_t at = 0; at < size; at++)
        digest(buffer[at]);
}

// Periodic texts with few defects are the hard cases for searches.
static void run_round(char *text_region, char *other_region)
{
    const size_t length = random_length(), period = 1 + random_below(random_below(2) ? 5 : length + 1);
    const unsigned variety = 1 + random_below(18);
    char *const text = place(text_region, length + 1);
    for (size_t at = 0; at < length; at++)
        text[at] = at < period ? random_character(variety) : text[at - period];
    for (unsigned defects = random_below(4); defects > 0 && length > 0; defects--) {
        const size_t at = random_below(length);
        text[at] = random_character(variety + 1);
    }
    text[length] = '\0';
    scan(text, length, random_below(8) ? random_character(variety + 1) : '\0');
    copy(text, length);

    const size_t start = random_below(2) ? 0 : random_below(length + 1);
    const size_t size = random_below(2) ? length - start : random_below(length - start + 1);
    char *const other = place(other_region, size + 1);
    memcpy(other, text + start, size);
    other[size] = '\0';
    if (size > 0 && random_below(2)) {
        const size_t at = random_below(size);
        other[at] = random_character(variety + 1);
    }
    compare(text + start, other, size);
    compare(other, text + start, size);
    search(text, length, other);
}

// Each of these searches would take minutes if its time were quadratic.
static void search_repetitive_text(void)
{
    enum { LENGTH = 2 << 20, NEEDLE_LENGTH = LENGTH / 2 };
    char *const text = calloc(LENGTH + 1, 1), *const needle = calloc(NEEDLE_LENGTH + 1, 1);
    memset(text, 'a', LENGTH);
    memset(needle, 'a', NEEDLE_LENGTH);
    needle[NEEDLE_LENGTH - 2] = text[LENGTH - 2] = 'b';
    digest_position(strstr(text, needle), text);
    digest_position(strcasestr(text, needle), text);
    digest_position(memmem(text, LENGTH, needle, NEEDLE_LENGTH), text);
    print_digest("repetitive text");
}

int main(void)
{
    search_repetitive_text();
    for (int c = EOF; c < 256; c++) {
        digest(!isalnum(c) | !ispunct(c) << 1 | !isxdigit(c) << 2 | !iscntrl(c) << 3 | !isblank(c) << 4);
        digest(tolower(c) * 512 + toupper(c));
    }
    print_digest("character classes");
    char *const regions[] = {new_region(), new_region()};
    for (int round = 1; round <= ROUNDS; round++) {
        run_round(regions[round % 2], regions[1 - round % 2]);
        if (round % (ROUNDS / 4) == 0)
            print_digest("random strings");
    }
    return 0;
}
