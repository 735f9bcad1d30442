// faasm.h over the host's imports: files.
#include <faasm.h>

#include "imports.h"

int64_t file_version(int fd) { return host_file_version(fd); }

int64_t file_write_if(int fd, int64_t version, const struct faasm_part *parts, size_t count, int64_t size)
{
    return host_file_write_if(fd, version, parts, count, size);
}
