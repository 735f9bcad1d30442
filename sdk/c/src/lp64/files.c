// The parts of file_write_if.
#include <faasm.h>
#include <faasm/host_types.h>
#include <stdlib.h>

#include "../imports.h"

struct host_part {
    int64_t offset;
    uint32_t length, address;
};

FAASM_IMPORT("file_write_if")
int64_t host_write_narrow_parts(int fd, int64_t version, const struct host_part *parts, size_t count, int64_t size);

int64_t host_file_write_if(int fd, int64_t version, const struct faasm_part *parts, size_t count, int64_t size)
{
    struct host_part *const narrow = calloc(count, sizeof *narrow);
    if (narrow == NULL)
        return FAASM_ENOMEM;
    for (size_t index = 0; index < count; index++) {
        const struct faasm_part *const part = &parts[index];
        narrow[index] = (struct host_part){part->off, __faasm_length(part->len), __faasm_address(part->bytes)};
    }
    const int64_t result = host_write_narrow_parts(fd, version, narrow, count, size);
    free(narrow);
    return result;
}
