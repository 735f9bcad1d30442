// An actor whose saved state is as large as its heap. "fill MIB" allocates that, and any message outputs its checksum.
#include <faasm/actor.h>

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

// Tests edit this in the module to make another version.
char version[] = "large-version-1";

static unsigned *words;
static size_t count;

FAASM_ACTOR(message)
{
    if (sscanf(message->data, "fill %zu", &count) == 1) {
        count <<= 18;
        words = malloc(count * sizeof *words);
        for (size_t at = 0; at < count; at++)
            words[at] = (unsigned)at * 2654435761u;
    }
    unsigned sum = 0;
    for (size_t at = 0; at < count; at += 251)
        sum = sum * 31 + words[at];
    char reply[64];
    return actor_reply(message, reply, (size_t)sprintf(reply, "%u %s", sum, version));
}

FAASM_ACTOR_SAVE()
{
    return write_call_output(words, count * sizeof *words);
}

FAASM_ACTOR_LOAD(saved, len)
{
    count = len / sizeof *words;
    words = malloc(len);
    if (words == NULL)
        return 1;
    memcpy(words, saved, len);
    return 0;
}
