// The guest of `scripts/bench actors`. As an actor it counts its messages, and a message with a number also fills that
// many MiB. As a function it sends, checks every reply, and outputs a time in microseconds:
//
//   chain FUNCTION COUNT               the median of chained calls
//   call FUNCTION COUNT HANDLED        the median of messages to the actor "0", which has handled so many
//   pipeline FUNCTION COUNT HANDLED    the total for such messages, with many in flight
//   spread FUNCTION COUNT HANDLED KEY  the total for one message to each actor from KEY on
#include <faasm/actor.h>

#include <assert.h>
#include <string.h>

#include "median.h"

enum { IN_FLIGHT = 128 };

static int handled;
static void *volatile ballast;

FAASM_ACTOR(message)
{
    if (message->len > 0) {
        const size_t size = (size_t)atoi(message->data) << 20;
        arc4random_buf(ballast = malloc(size), size);
    }
    handled++;
    return actor_reply(message, &handled, sizeof handled);
}

// An empty output counts as 0.
static void expect(int call, int expected)
{
    size_t len;
    int *const reply = (int *)get_call_output(call, &len);
    if (reply == NULL) {
        fprintf(stderr, "%s\n", call_error(call < 0 ? -1 : call));
        exit(1);
    }
    assert((len > 0 ? *reply : 0) == expected);
    free(reply);
    call_release(call);
}

static double round_trips(const char *function, int count, int before, int is_chained)
{
    for (int at = 0; at < count; at++) {
        const double start = now();
        if (is_chained)
            expect(chain_call(function, NULL, 0), 0);
        else
            expect(actor_call(function, "0", NULL, 0), before + at + 1);
        times[at] = now() - start;
    }
    return median(count);
}

// Without `first_key`, all messages go to one actor.
static double pipeline(const char *function, int count, int before, const char *first_key)
{
    int calls[IN_FLIGHT];
    char key[16] = "0";
    const double start = now();
    for (int at = 0; at < count + IN_FLIGHT; at++) {
        if (at >= IN_FLIGHT)
            expect(calls[at % IN_FLIGHT], before + 1 + (first_key != NULL ? 0 : at - IN_FLIGHT));
        if (first_key != NULL)
            sprintf(key, "%d", atoi(first_key) + at);
        if (at < count)
            calls[at % IN_FLIGHT] = actor_call(function, key, NULL, 0);
    }
    return now() - start;
}

int main(int argc, char **argv)
{
    const int count = atoi(argv[3]), before = argc > 4 ? atoi(argv[4]) : 0, is_chained = strcmp(argv[1], "chain") == 0;
    const double time = is_chained || strcmp(argv[1], "call") == 0 ? round_trips(argv[2], count, before, is_chained)
                                                                   : pipeline(argv[2], count, before, argv[5]);
    char line[32];
    return write_call_output(line, (size_t)sprintf(line, "%.1f", time));
}
