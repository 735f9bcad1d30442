// pthread_once. If the thread that runs the function ends in it, another runs it.
#include "thread.h"

enum { NOT_BEGUN, RUNS, RUNS_AWAITED, DONE };

static void settle(atomic_int *word, int state)
{
    if (atomic_exchange(word, state) == RUNS_AWAITED)
        wake(word, INT_MAX);
}

static void undo(void *word) { settle(word, NOT_BEGUN); }

int pthread_once(pthread_once_t *once, void (*run)(void))
{
    atomic_int *const word = (atomic_int *)once;
    for (int state; (state = *word) != DONE;) {
        if (!atomic_compare_exchange_strong(word, &state, state == NOT_BEGUN ? RUNS : RUNS_AWAITED))
            continue;
        if (state != NOT_BEGUN) {
            __faasm_wait(word, RUNS_AWAITED, NEVER);
            continue;
        }
        pthread_cleanup_push(undo, once);
        run();
        pthread_cleanup_pop(0);
        settle(word, DONE);
    }
    return 0;
}
