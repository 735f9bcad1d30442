// Each key has its own instance, whose variables survive the loss of a node:
//
//     faasm invoke {{name}} --actor KEY
//
// actor.h and actor.hpp in $(faasm sdk)/include/faasm document the API.
#include <faasm/actor.hpp>

#include <cstdio>
#include <string>

static long long count;

FAASM_ACTOR(message)
{
    // Standard output goes to the message's log.
    std::printf("%s received %zu bytes\n", actor_key(), message->len);
    count++;
    return actor_reply(message, std::to_string(count) + "\n");
}

// `faasm actors upgrade` passes what the old code saves to the new code.
FAASM_ACTOR_SAVE()
{
    const std::string saved = std::to_string(count);
    return write_call_output(saved.data(), saved.size());
}

FAASM_ACTOR_LOAD(saved, len)
{
    count = std::stoll(std::string(static_cast<const char *>(saved), len));
    return 0;
}
