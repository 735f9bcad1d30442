// An actor that replies with as many bytes as its message says. Each byte is the number of messages that it has handled.
#include <faasm/actor.h>

#include <stdlib.h>
#include <string.h>

static unsigned char handled;
static char report[1 << 20];

FAASM_ACTOR(message)
{
    const size_t len = (size_t)atoi(message->data) % (sizeof report + 1);
    memset(report, ++handled, len);
    const int result = actor_reply(message, report, len);
    // A durable actor then commits little besides the reply.
    memset(report, 0, len);
    return result;
}
