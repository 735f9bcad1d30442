// Reads TZif files (RFC 9636). Leap second records are ignored.
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <wasi/api.h>

#include "../imports.h"
#include "zone.h"

// The largest file of the IANA database has about 4 KiB.
#define MAX_FILE_SIZE (1 << 20)
#define HEADER_SIZE 44
#define TYPE_SIZE 6

// A header and the data block that follows it.
struct block {
    size_t time_size, transition_count, type_count, names_size;
    const uint8_t *times, *type_indexes, *types, *names, *end;
};

static int64_t big_endian(const uint8_t *bytes, size_t size)
{
    int64_t value = (int8_t)bytes[0];
    for (size_t i = 1; i < size; i++)
        value = value * 256 + bytes[i];
    return value;
}

static int parse_block(const uint8_t *start, const uint8_t *end, size_t time_size, struct block *block)
{
    if (end - start < HEADER_SIZE || memcmp(start, "TZif", 4) != 0)
        return 0;
    enum { UT_FLAGS, STANDARD_FLAGS, LEAP_SECONDS, TRANSITIONS, TYPES, NAME_BYTES, COUNTS };
    size_t counts[COUNTS];
    for (int i = 0; i < COUNTS; i++) {
        counts[i] = (uint32_t)big_endian(start + 20 + 4 * i, 4);
        if (counts[i] > MAX_FILE_SIZE)
            return 0;
    }
    const size_t size = counts[TRANSITIONS] * (time_size + 1) + counts[TYPES] * TYPE_SIZE + counts[NAME_BYTES] +
                        counts[LEAP_SECONDS] * (time_size + 4) + counts[STANDARD_FLAGS] + counts[UT_FLAGS];
    if (size > (size_t)(end - start) - HEADER_SIZE)
        return 0;
    block->time_size = time_size;
    block->transition_count = counts[TRANSITIONS];
    block->type_count = counts[TYPES];
    block->names_size = counts[NAME_BYTES];
    block->times = start + HEADER_SIZE;
    block->type_indexes = block->times + counts[TRANSITIONS] * time_size;
    block->types = block->type_indexes + counts[TRANSITIONS];
    block->names = block->types + counts[TYPES] * TYPE_SIZE;
    block->end = block->times + size;
    return 1;
}

static int parse_type(const struct block *block, size_t index, struct zone_type *type)
{
    if (index >= block->type_count)
        return 0;
    const uint8_t *record = block->types + index * TYPE_SIZE;
    if (record[4] > 1 || record[5] >= block->names_size)
        return 0;
    const char *name = (const char *)block->names + record[5];
    type->offset = (int)big_endian(record, 4);
    type->is_dst = record[4];
    type->name = faasm_zone_intern(name, strnlen(name, block->names_size - record[5]));
    return 1;
}

// `bytes` must be followed by a NUL, which ends a truncated footer.
static int parse_file(const uint8_t *bytes, size_t size, struct zone *zone)
{
    const uint8_t *end = bytes + size;
    struct block block;
    if (!parse_block(bytes, end, 4, &block))
        return 0;
    // From version 2 on, the first block is followed by one with 64-bit times, and by a TZ string.
    const int has_footer = bytes[4] != '\0';
    if (has_footer && !parse_block(block.end, end, 8, &block))
        return 0;
    struct zone parsed = {.count = block.transition_count};
    parsed.transitions = malloc((parsed.count + 1) * sizeof *parsed.transitions);
    int is_valid = parsed.transitions != NULL && parse_type(&block, 0, &parsed.initial);
    for (size_t i = 0; is_valid && i < parsed.count; i++) {
        parsed.transitions[i].time = big_endian(block.times + i * block.time_size, block.time_size);
        is_valid = parse_type(&block, block.type_indexes[i], &parsed.transitions[i].type);
    }
    if (!is_valid) {
        free(parsed.transitions);
        return 0;
    }
    parsed.has_rule = has_footer && end - block.end > 2 && block.end[0] == '\n';
    if (parsed.has_rule)
        parsed.rule = faasm_zone_parse_rule((const char *)block.end + 1);
    *zone = parsed;
    return 1;
}

// Uses the host's calls, because `read` and `close` are cancellation points and localtime is not.
int faasm_zone_read_file(const char *path, struct zone *zone)
{
    const int fd = open(path, O_RDONLY);
    if (fd < 0)
        return 0;
    struct stat status;
    const int is_file = fstat(fd, &status) == 0 && S_ISREG(status.st_mode) && status.st_size <= MAX_FILE_SIZE;
    uint8_t *bytes = is_file ? calloc((size_t)status.st_size + 1, 1) : NULL;
    int is_valid = 0;
    if (bytes != NULL) {
        const __wasi_iovec_t buffer = {bytes, (size_t)status.st_size};
        __wasi_size_t size;
        is_valid = __wasi_fd_read((__wasi_fd_t)fd, &buffer, 1, &size) == 0 && parse_file(bytes, size, zone);
    }
    free(bytes);
    host_close_keeping_locks(fd);
    return is_valid;
}
