// Each key has its own instance, whose variables survive the loss of a node:
//
//     faasm invoke {{name}} --actor KEY
//
// $(faasm sdk)/include/faasm/actor.h documents the API.
#include <faasm/actor.h>

#include <stdio.h>
#include <string.h>

static long long count;

FAASM_ACTOR(message)
{
    // Standard output goes to the message's log.
    printf("%s received %zu bytes\n", actor_key(), message->len);
    count++;

    char reply[32];
    const int len = snprintf(reply, sizeof reply, "%lld\n", count);
    return actor_reply(message, reply, (size_t)len);
}

// `faasm actors upgrade` passes what the old code saves to the new code.
FAASM_ACTOR_SAVE()
{
    return write_call_output(&count, sizeof count);
}

FAASM_ACTOR_LOAD(saved, len)
{
    if (len != sizeof count)
        return 1;
    memcpy(&count, saved, len);
    return 0;
}
