// Tasks: when they may run, when they must be complete, and that many of them take little memory.
#include "omp_check.h"

#include <pthread.h>
#include <string.h>

static int fibonacci(int n)
{
    int a, b;
    if (n < 2)
        return n;
#pragma omp task shared(a)
    a = fibonacci(n - 1);
#pragma omp task shared(b) untied
    b = fibonacci(n - 2);
#pragma omp taskwait
    return a + b;
}

// Threads that have ended their part of the region come back for tasks.
static void run_at_once(void)
{
    int there = 0;
#pragma omp parallel num_threads(4)
#pragma omp master
    {
        nap();
        for (int task = 0; task < 4; task++) {
#pragma omp task
            bump(&there), await(&there, 4);
        }
    }
    CHECK(there == 4);
}

static void spawn(int depth, int *count)
{
    bump(count);
    for (int child = 0; depth > 0 && child < 3; child++) {
#pragma omp task
        spawn(depth - 1, count);
    }
}

static void waiting(void)
{
    int all = 0;
#pragma omp parallel
    {
        int mine = 0;
#pragma omp taskgroup
        spawn(4, &mine);
        CHECK(mine == 121);
        spawn(3, &all);
#pragma omp barrier
        CHECK(load(&all) == 40 * omp_get_num_threads());
    }
}

static void clauses(void)
{
    int value = 1, steps = 0, large[100] = {[99] = 5};
    const int thread = omp_get_thread_num(), threads = omp_get_max_threads();
#pragma omp task if (0) untied shared(value)
    {
        CHECK(omp_get_thread_num() == thread && !omp_in_final());
        omp_set_num_threads(threads + 1);
#pragma omp taskyield
        value++;
    }
    CHECK(value == 2 && omp_get_max_threads() == threads);
#pragma omp task final(1) shared(steps) firstprivate(large) mergeable priority(1)
    {
#pragma omp task shared(steps)
        steps += omp_in_final() * large[99];
        CHECK(steps == 5);
#pragma omp parallel num_threads(2)
        CHECK(omp_get_level() > 0);
    }
#pragma omp taskwait
    CHECK(steps == 5);
}

// Tasks read and write cells at random; the result is that of running them in their order.
static void dependences(void)
{
    enum { CELLS = 50, TASKS = 3000 };
    unsigned cells[CELLS] = {0}, alone[CELLS] = {0}, random = 1;
    for (unsigned task = 0; task < TASKS; task++) {
        random = random * 1103515245 + 12345;
        const unsigned to = (random >> 8) % CELLS, from = (random >> 16) % CELLS, other = (random >> 24) % CELLS;
        alone[to] = alone[to] * 31 + alone[from] - alone[other] + task;
#pragma omp task depend(in : cells[from], cells[other]) depend(inout : cells[to]) shared(cells) if (task % 97)
        cells[to] = cells[to] * 31 + cells[from] - cells[other] + task;
        if (task % 500 == 0) {
#pragma omp taskwait depend(in : cells[to])
            CHECK(cells[to] == alone[to]);
        }
    }
#pragma omp taskwait
    CHECK(memcmp(cells, alone, sizeof cells) == 0);
}

static void kinds_of_dependences(void)
{
    int value = 0, readers = 0, set = 0;
    omp_depend_t writes;
#pragma omp depobj(writes) depend(out : value)
#pragma omp task depend(depobj : writes) shared(value)
    nap(), value = 1;
    for (int task = 0; task < 2; task++) {
#pragma omp task depend(in : value) shared(value, readers)
        {
            CHECK(value == 1);
            bump(&readers);
            // Readers do not wait for each other.
            await(&readers, omp_get_num_threads() > 1 ? 2 : 1);
        }
    }
    for (int task = 0; task < 10; task++) {
#pragma omp task depend(mutexinoutset : value) shared(value)
        value++;
    }
#ifdef __clang__
    for (int task = 0; task < 3; task++) {
#pragma omp task depend(inoutset : set) shared(set)
        nap(), bump(&set);
    }
#pragma omp task depend(inout : omp_all_memory) shared(value, set)
    CHECK(value == 11 && set == 3);
#endif
#pragma omp taskwait
#pragma omp depobj(writes) destroy
    CHECK(value == 11);
}

static int fulfilled;

static void *fulfil(void *event)
{
    nap();
    bump(&fulfilled);
    omp_fulfill_event(*(omp_event_handle_t *)event);
    return NULL;
}

static void detached(void)
{
    omp_event_handle_t event = 0;
    pthread_t thread;
    int followed = 0;
    fulfilled = 0;
#pragma omp task detach(event) depend(out : followed)
    nap();
    CHECK(pthread_create(&thread, NULL, fulfil, &event) == 0);
#pragma omp task depend(inout : followed) shared(followed)
    followed = load(&fulfilled);
#pragma omp taskwait
    CHECK(followed == 1 && pthread_join(thread, NULL) == 0);
}

static void taskloops(unsigned none)
{
    int sum = 0, last = 0, parts = 0, first = 1;
#pragma omp taskloop reduction(+ : sum) lastprivate(last)
    for (int i = 100; i > 0; i -= 3)
        sum += last = i;
    CHECK(sum == 1717 && last == 1);
#pragma omp taskloop num_tasks(7) firstprivate(first) shared(parts) nogroup
    for (long long i = 0; i < 100; i++)
        if (first)
            first = 0, bump(&parts);
#pragma omp taskwait
    CHECK(parts == 7);
#pragma omp taskloop grainsize(30) firstprivate(first) shared(parts) if (0) collapse(2)
    for (int i = 0; i < 10; i++)
        for (int j = 0; j < 10; j++)
            if (first)
                first = 0, parts++;
    CHECK(parts == 7 + 3);
#pragma omp taskloop grainsize(1)
    for (unsigned i = 0; i < none; i++)
        CHECK(!"an iteration of an empty loop");
// clang warns of what it makes of this loop itself.
#pragma clang diagnostic ignored "-Wsign-compare"
#pragma omp taskloop grainsize(1)
    for (int i = 5; i < (int)none; i++)
        CHECK(!"an iteration of an empty loop");
}

static void reductions_of_group(int length)
{
    int sum = 5, counts[length];
    memset(counts, 0, sizeof counts);
#pragma omp taskgroup task_reduction(+ : sum, counts[:length])
    for (int task = 0; task < 30; task++) {
#pragma omp task in_reduction(+ : sum, counts[:length])
        {
            counts[task % length]++;
#pragma omp task in_reduction(+ : sum)
            sum += task;
        }
    }
    CHECK(sum == 5 + 435 && counts[0] == 30 / length);
}

static void reductions_of_region(void)
{
    int sum = 0;
#pragma omp parallel reduction(task, + : sum)
    {
        sum++;
#pragma omp task in_reduction(+ : sum)
        sum += 10;
    }
    CHECK(sum == 11 * omp_get_max_threads());
}

// The other thread is held up, so that one takes the tasks from the queue.
static void priorities(void)
{
    int done = 0;
#pragma omp parallel num_threads(2)
    if (omp_get_thread_num() == 0) {
        for (int task = 0; task < 5; task++) {
#pragma omp task priority(task * 3 % 5)
            CHECK(bump(&done) == 5 - task * 3 % 5);
        }
    } else {
        await(&done, 5);
    }
}

static void in_one_task(void)
{
    CHECK(fibonacci(15) == 610);
    clauses();
    dependences();
    kinds_of_dependences();
    detached();
    taskloops((unsigned)omp_get_team_num());
    reductions_of_group(3 + omp_get_team_num());
}

void tasks(void)
{
    in_one_task();
#pragma omp parallel
#pragma omp single
    in_one_task();
    run_at_once();
    waiting();
    reductions_of_region();
    if (omp_get_max_task_priority() >= 4)
        priorities();
}

static void chain(int left, int *count)
{
    bump(count);
    if (left > 1) {
#pragma omp task
        chain(left - 1, count);
    }
}

// More than the memory would hold if all were made before any runs, and a chain deeper than any stack.
void many_tasks(void)
{
    int count = 0, in_turn = 0, chained = 0, result = 0;
    char cargo[4096] = {1};
#pragma omp parallel
#pragma omp single
    {
        result = fibonacci(27);
        for (int task = 0; task < 300000; task++) {
#pragma omp task firstprivate(cargo)
            if (cargo[0])
                bump(&count);
#pragma omp task firstprivate(cargo) depend(inout : in_turn)
            in_turn += cargo[0];
        }
        chain(200000, &chained);
    }
    CHECK(result == 196418 && count == 300000 && in_turn == 300000 && chained == 200000);
}
