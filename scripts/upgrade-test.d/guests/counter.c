// An actor that counts its messages.
#include <faasm/actor.h>

static int count;

FAASM_ACTOR(message)
{
    char reply[16];
    return actor_reply(message, reply, sprintf(reply, "%d", ++count));
}

FAASM_ACTOR_SAVE()
{
    return write_call_output(&count, sizeof count);
}

FAASM_ACTOR_LOAD(saved, len)
{
    if (len != sizeof count)
        return 1;
    count = *(const int *)saved;
    return 0;
}
