// An actor that adds the length of each message to a total, and replies with that total as a 64-bit integer.
#include <faasm/actor.h>

#include <stdint.h>

static uint64_t total;

FAASM_ACTOR(message)
{
    total += message->len;
    return actor_reply(message, &total, sizeof total);
}
