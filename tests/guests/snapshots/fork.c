// Prints the order in which fork handlers have run in a child, and on a second line the child's process id. Natively
// the child comes from fork, and otherwise from a snapshot.
#include <assert.h>
#include <pthread.h>
#include <stdio.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static char events[100];
static pid_t parent_id;

static void lock(void) { strcat(events, pthread_mutex_lock(&mutex) == 0 ? "lock " : "error "); }
static void unlock(void) { strcat(events, pthread_mutex_unlock(&mutex) == 0 ? "unlock " : "error "); }
static void prepare(void) { strcat(events, getpid() == parent_id ? "prepare " : "error "); }
static void parent(void) { strcat(events, "parent "); }
static void child(void) { strcat(events, getpid() != parent_id ? "child " : "error "); }

__attribute__((constructor)) static void initialize(void)
{
    parent_id = getpid();
    assert(pthread_atfork(lock, unlock, unlock) == 0);
    assert(pthread_atfork(NULL, NULL, NULL) == 0);
    assert(pthread_atfork(prepare, parent, child) == 0);
}

int main(void)
{
#ifndef __wasm__
    if (fork() != 0)
        return wait(NULL) < 0;
#endif
    assert(getpid() > 1 && getpid() == getpid() && pthread_mutex_trylock(&mutex) == 0);
    printf("%s\n%d", events, (int)getpid());
    return 0;
}
