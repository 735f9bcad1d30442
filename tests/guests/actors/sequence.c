// An actor that reports where each message falls in its history.
//
//   SENDER NUMBER        replies "GENERATION POSITION PREVIOUS_NUMBER HASH_BEFORE HASH_AFTER"
//   SENDER NUMBER trap   makes the same changes, and traps
//   audit                replies "POSITION TICKS ERRORS"
//
// The actor "durable" also posts each position to the actor "mirror", and counts the ticks of a periodic alarm.
// As an ordinary function, the program sends a burst to the actor "relayed", as the sender in its input. It outputs the
// number of replies, and returns 1 if one was wrong.
#include <faasm/actor.h>

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { SENDERS = 1 << 20, CELLS = 1 << 16, TICK_MS = 500, BURST = 16 };

static unsigned position, ticks, errors, last[SENDERS];
// Each message adds a random number to the hash and to one cell, so that a forked history or a torn memory shows.
static unsigned hash, cells[CELLS];

static int audit(const faasm_message *message)
{
    unsigned sum = 0;
    for (int at = 0; at < CELLS; at++)
        sum += cells[at];
    char reply[64];
    return actor_reply(message, reply, sprintf(reply, "%u %u %u", position, ticks, errors + (sum != hash)));
}

static int set_alarm(void) { return actor_alarm(TICK_MS, &ticks, sizeof ticks); }

FAASM_ACTOR(message)
{
    if (message->is_alarm) {
        errors += *(const unsigned *)message->data != ticks++;
        return set_alarm();
    }
    unsigned sender, number, random;
    if (sscanf(message->data, "%u %u", &sender, &number) != 2)
        return audit(message);
    const unsigned previous = last[sender], before = hash;
    errors += getentropy(&random, sizeof random) != 0 || number <= previous;
    last[sender] = number;
    position++;
    hash += random;
    cells[random % CELLS] += random;

    char text[64];
    if (strcmp(actor_key(), "durable") == 0) {
        errors += actor_post(NULL, "mirror", text, sprintf(text, "0 %u", position)) != 0;
        errors += position == 1 && set_alarm() != 0;
    }
    static int generation;
    if (generation == 0)
        generation = (int)__faasm_actor_generation(NULL);
    actor_reply(message, text, sprintf(text, "%d %u %u %u %u", generation, position, previous, before, hash));
    if (strstr(message->data, "trap") != NULL)
        __builtin_trap();
    return 0;
}

int main(void)
{
    const char *const sender = (char *)read_call_input(NULL);
    char text[64];
    int calls[BURST], replies = 0, previous;
    for (int at = 0; at < BURST; at++)
        calls[at] = actor_call("durable", "relayed", text, sprintf(text, "%s %d", sender, at + 1));
    for (; replies < BURST && await_call(calls[replies]) == 0; replies++)
        if (sscanf((char *)get_call_output(calls[replies], NULL), "%*d %*u %d", &previous) != 1 || previous != replies)
            return 1;
    return write_call_output(text, sprintf(text, "%d", replies));
}
