// An actor that prints its message while another thread is alive. It answers "reply" with actor_reply.
#include <faasm/actor.h>

#include <pthread.h>
#include <string.h>
#include <unistd.h>

static void *idle(void *unused)
{
    sleep(3600);
    return NULL;
}

FAASM_ACTOR(message)
{
    pthread_t thread;
    if (pthread_create(&thread, NULL, idle, NULL) != 0)
        return 1;
    fputs(message->data, stdout);
    return strcmp(message->data, "reply") == 0 ? actor_reply(message, "explicit", 8) : 0;
}
