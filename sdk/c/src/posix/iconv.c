// iconv with glibc's conventions, on top of the libc's character sets: an unrepresentable character is an error unless
// //TRANSLIT or //IGNORE is given, and UTF-16 and UTF-32 are little-endian with a byte order mark.
#define _GNU_SOURCE
#include <ctype.h>
#include <iconv.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include "errors.h"

#define FAILED ((size_t)-1)
#define NO_DESCRIPTOR ((iconv_t)-1)
#define NAME_SIZE 32
#define BYTE_ORDER_MARK 0xfeff

// iconv.h gives the functions of this file other symbols.
iconv_t libc_iconv_open(const char *to, const char *from) __asm__("iconv_open");
size_t libc_iconv(iconv_t descriptor, char **in, size_t *in_left, char **out, size_t *out_left) __asm__("iconv");
int libc_iconv_close(iconv_t descriptor) __asm__("iconv_close");

// Each character is decoded to UTF-32 and then encoded.
struct Converter {
    iconv_t decoder, encoder;
    // The size of the byte order mark that may start the input, or 0 once that has been checked.
    size_t input_mark;
    bool writes_mark, transliterates, ignores;
};

// Returns the libc's name for a character set. `mark` receives the size of its byte order mark, or 0.
static const char *charset(const char *name, char buffer[static NAME_SIZE], size_t *mark)
{
    static const char *const aliases[][2] = {
        {"utf16", "utf16le"}, {"utf32", "utf32le"},     {"ucs2", "ucs2le"},
        {"ucs4", "ucs4be"},   {"ansix341968", "ascii"}, {"iso885911987", "latin1"},
    };
    size_t length = 0;
    for (; *name != '\0' && *name != '/' && length < NAME_SIZE - 1; name++)
        if (isalnum((unsigned char)*name))
            buffer[length++] = (char)tolower((unsigned char)*name);
    buffer[length] = '\0';
    *mark = strcmp(buffer, "utf16") == 0 ? 2 : strcmp(buffer, "utf32") == 0 ? 4 : 0;
    for (size_t at = 0; at < sizeof aliases / sizeof *aliases; at++)
        if (strcmp(buffer, aliases[at][0]) == 0)
            return aliases[at][1];
    return buffer;
}

static bool has_suffix(const char *name, const char *suffix)
{
    const char *const suffixes = strchr(name, '/');
    return suffixes != NULL && strcasestr(suffixes, suffix) != NULL;
}

int iconv_close(iconv_t descriptor)
{
    struct Converter *const converter = descriptor;
    if (descriptor == NO_DESCRIPTOR)
        return fail_with(EBADF);
    if (converter->decoder != NO_DESCRIPTOR)
        libc_iconv_close(converter->decoder);
    if (converter->encoder != NO_DESCRIPTOR)
        libc_iconv_close(converter->encoder);
    free(converter);
    return 0;
}

iconv_t iconv_open(const char *to, const char *from)
{
    char name[NAME_SIZE];
    size_t output_mark;
    struct Converter *const converter = malloc(sizeof *converter);
    if (converter == NULL)
        return NO_DESCRIPTOR;
    converter->decoder = libc_iconv_open("utf32le", charset(from, name, &converter->input_mark));
    converter->encoder = libc_iconv_open(charset(to, name, &output_mark), "utf32le");
    converter->writes_mark = output_mark != 0;
    converter->transliterates = has_suffix(to, "TRANSLIT");
    converter->ignores = has_suffix(to, "IGNORE");
    if (converter->decoder != NO_DESCRIPTOR && converter->encoder != NO_DESCRIPTOR)
        return converter;
    iconv_close(converter);
    errno = EINVAL;
    return NO_DESCRIPTOR;
}

// Writes all of the characters or none. Returns 0, E2BIG or EILSEQ.
static int encode(struct Converter *converter, const uint32_t *text, size_t length, char **out, size_t *out_left)
{
    char *in = (char *)text, *end = *out;
    size_t in_left = length * sizeof *text, left = *out_left;
    const size_t substituted = libc_iconv(converter->encoder, &in, &in_left, &end, &left);
    if (substituted != 0)
        return substituted == FAILED ? errno : EILSEQ;
    *out = end;
    *out_left = left;
    return 0;
}

static int transliterate(struct Converter *converter, uint32_t character, char **out, size_t *out_left)
{
    static const char latin1[] = "AAAAAA?CEEEEIIIIDNOOOOOxOUUUUY??aaaaaa?ceeeeiiiidnooooo/ouuuuy?y";
    static const struct {
        uint16_t character;
        char text[4];
    } replacements[] = {
        {0xa0, " "},   {0xa9, "(C)"},  {0xab, "<<"},  {0xae, "(R)"},  {0xbb, ">>"},    {0xc6, "AE"},   {0xde, "TH"},
        {0xdf, "ss"},  {0xe6, "ae"},   {0xfe, "th"},  {0x152, "OE"},  {0x153, "oe"},   {0x2013, "-"},  {0x2014, "--"},
        {0x2018, "'"}, {0x2019, "'"},  {0x201c, "\""}, {0x201d, "\""}, {0x2026, "..."}, {0x20ac, "EUR"},
    };
    uint32_t text[3] = {character >= 0xc0 && character <= 0xff ? (uint32_t)latin1[character - 0xc0] : '?'};
    size_t length = 1;
    for (size_t at = 0; at < sizeof replacements / sizeof *replacements; at++)
        if (replacements[at].character == character)
            for (length = 0; replacements[at].text[length] != '\0'; length++)
                text[length] = (uint32_t)replacements[at].text[length];
    return encode(converter, text, length, out, out_left);
}

// Consumes a byte order mark, and switches the decoder if it is big-endian.
static int read_mark(struct Converter *converter, char **in, size_t *in_left)
{
    const size_t size = converter->input_mark;
    if (*in_left < size)
        return EINVAL;
    const bool is_big_endian = memcmp(*in, &"\0\0\xfe\xff"[4 - size], size) == 0;
    if (is_big_endian) {
        const iconv_t decoder = libc_iconv_open("utf32le", size == 2 ? "utf16be" : "utf32be");
        if (decoder == NO_DESCRIPTOR)
            return errno;
        libc_iconv_close(converter->decoder);
        converter->decoder = decoder;
    }
    if (is_big_endian || memcmp(*in, "\xff\xfe\0\0", size) == 0) {
        *in += size;
        *in_left -= size;
    }
    converter->input_mark = 0;
    return 0;
}

// Converts one character. Returns 0 or an error number, and counts a transliteration in `replaced`.
static int step(struct Converter *converter, char **buffers[2], size_t *left[2], size_t *replaced)
{
    uint32_t character;
    char *next = *buffers[0], *decoded = (char *)&character;
    size_t rest = *left[0], space = sizeof character;
    const bool failed = libc_iconv(converter->decoder, &next, &rest, &decoded, &space) == FAILED;
    int error = 0;
    if (space != 0) {
        // Only shift sequences were consumed, if anything.
        error = failed ? errno : 0;
        if (error == EILSEQ && converter->ignores)
            next++, rest--;
    } else {
        error = encode(converter, &character, 1, buffers[1], left[1]);
        if (error == EILSEQ && converter->transliterates) {
            error = transliterate(converter, character, buffers[1], left[1]);
            *replaced += error == 0;
        }
        if (error != 0 && !(error == EILSEQ && converter->ignores))
            return error;
    }
    *buffers[0] = next;
    *left[0] = rest;
    return error;
}

size_t iconv(iconv_t descriptor, char **__restrict in, size_t *__restrict in_left, char **__restrict out,
             size_t *__restrict out_left)
{
    struct Converter *const converter = descriptor;
    if (descriptor == NO_DESCRIPTOR)
        return (size_t)fail_with(EBADF);
    // The libc's encoders return to the initial state after every character.
    if (in == NULL || *in == NULL || *in_left == 0)
        return 0;
    const int saved_errno = errno;
    int error = converter->input_mark != 0 ? read_mark(converter, in, in_left) : 0;
    if (error == 0 && converter->writes_mark) {
        error = encode(converter, &(uint32_t){BYTE_ORDER_MARK}, 1, out, out_left);
        converter->writes_mark = error != 0;
    }
    size_t replaced = 0;
    bool has_ignored = false;
    while (error == 0 && *in_left > 0) {
        error = step(converter, (char **[]){in, out}, (size_t *[]){in_left, out_left}, &replaced);
        if (error == EILSEQ && converter->ignores) {
            has_ignored = true;
            error = 0;
        }
    }
    // glibc reports ignored characters after it has converted the rest.
    if (error != 0 || has_ignored)
        return (size_t)fail_with(error != 0 ? error : EILSEQ);
    errno = saved_errno;
    return replaced;
}
