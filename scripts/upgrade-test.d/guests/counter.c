// An actor that counts its messages.
#include <faasm/actor.h>

static int count;

FAASM_ACTOR(message)
{
    char reply[16];
    return actor_reply(message, reply, sprintf(reply, "%d", ++count));
}
