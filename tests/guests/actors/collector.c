// An actor whose children put objects. "discard" ignores the child's object, "keep" remembers it, and "read" outputs
// the size of the remembered one. "start" chains an empty child, which "finish" awaits.
#include <faasm/actor.h>
#include <faasm/objects.h>

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { OBJECT_BYTES = 1 << 20 };

static faasm_object kept;
static int started;

// The child, as an ordinary function.
int main(void)
{
    faasm_object object;
    if (getchar() != EOF)
        return 0;
    if (object_put(calloc(OBJECT_BYTES, 1), OBJECT_BYTES, &object) < 0)
        return 1;
    return write_call_output(&object, sizeof object);
}

FAASM_ACTOR(message)
{
    long long result;
    if (strcmp(message->data, "read") == 0) {
        result = object_size(&kept);
    } else if (strcmp(message->data, "start") == 0) {
        started = chain_call("producer", "empty", 5);
        result = started < 0;
    } else if (strcmp(message->data, "finish") == 0) {
        result = await_call(started);
    } else {
        const int child = chain_call("producer", NULL, 0);
        result = await_call(child);
        if (result == 0 && strcmp(message->data, "keep") == 0) {
            void *const output = get_call_output(child, NULL);
            memcpy(&kept, output, sizeof kept);
            free(output);
        }
    }
    char reply[32];
    return actor_reply(message, reply, (size_t)sprintf(reply, "%lld", result));
}
