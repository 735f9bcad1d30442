// The parts of object_put.
#include <faasm/objects.h>
#include <stdlib.h>

#include "../imports.h"
#include "buffers.h"

// The limit of object_put_parts.
#define MAX_PARTS 65536

FAASM_IMPORT("object_put")
int32_t host_object_put(const struct host_buffer *parts, size_t count, const faasm_object_session *, faasm_object *);

int32_t __faasm_object_put(const faasm_object_part *parts, size_t count, const faasm_object_session *session,
                           faasm_object *object)
{
    if (count > MAX_PARTS)
        return FAASM_EINVAL;
    struct host_buffer *const narrow = calloc(count, sizeof *narrow);
    if (narrow == NULL)
        return FAASM_ENOMEM;
    for (size_t index = 0; index < count; index++)
        narrow[index] = (struct host_buffer){__faasm_address(parts[index].data), __faasm_length(parts[index].len)};
    const int32_t result = host_object_put(narrow, count, session, object);
    free(narrow);
    return result;
}
