// A function that never completes: it waits for a child that sleeps, and for threads that wait for a
// lock or compute. A comment marks each line that a test expects in a stack.
#include <faasm.h>
#include <pthread.h>
#include <unistd.h>

static pthread_mutex_t held = PTHREAD_MUTEX_INITIALIZER;

static void *wait_for_lock(void *unused)
{
    pthread_mutex_lock(&held); // lock
    return unused;
}

static void *compute(void *unused)
{
    for (volatile int forever = 1; forever;) { // compute
    }
    return unused;
}

int main(int argc, char **argv)
{
    size_t len;
    read_call_input(&len);
    if (len > 0)
        return sleep(1000); // sleep
    pthread_mutex_lock(&held);
    pthread_t thread;
    pthread_create(&thread, NULL, wait_for_lock, NULL);
    pthread_create(&thread, NULL, wait_for_lock, NULL);
    pthread_create(&thread, NULL, compute, NULL);
    // The child has the same deadline, and may reach it first.
    return await_call(chain_call("sleeper", "child", 5)) != 0 && pthread_join(thread, NULL) != 0; // await
}
