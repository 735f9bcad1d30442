// Loops: each iteration runs once, in the thread and the order that the schedule demands.
#include "omp_check.h"

#include <limits.h>
#include <stdint.h>
#include <string.h>

enum { MOST = 203 };
static int runs[MOST], owner[MOST];

static void run(long long iteration)
{
    CHECK(iteration >= 0 && iteration < MOST);
    bump(&runs[iteration]);
    owner[iteration] = omp_get_thread_num();
}

static void ran_once(int count)
{
    for (int at = 0; at < MOST; at++)
        CHECK(runs[at] == (at < count));
    memset(runs, 0, sizeof runs);
}

// A loop of `count` steps of 3 from `from` on, with `lastprivate` and a reduction.
#define LOOP(type, from, ...)                                                                      \
    {                                                                                              \
        const type first = (from), end = first + 3 * (type)count;                                  \
        int last = -1, sum = 0;                                                                    \
        PRAGMA(omp parallel for schedule(__VA_ARGS__) lastprivate(last) reduction(+ : sum))        \
        for (type i = first; i < end; i += 3) {                                                    \
            last = (int)((i - first) / 3);                                                         \
            sum += last;                                                                           \
            run(last);                                                                             \
        }                                                                                          \
        ran_once(count);                                                                           \
        CHECK((count == 0 || last == count - 1) && sum == count * (count - 1) / 2);                \
    }

#define SCHEDULES(name, type, from)                                                                \
    static void name(int count)                                                                    \
    {                                                                                              \
        LOOP(type, from, static)                                                                   \
        LOOP(type, from, static, 7)                                                                \
        LOOP(type, from, dynamic, 5)                                                               \
        LOOP(type, from, guided)                                                                   \
    }

SCHEDULES(of_int, int, -300)
SCHEDULES(of_unsigned, unsigned, UINT_MAX - 2000)
SCHEDULES(of_long, int64_t, -(1ll << 40))
SCHEDULES(of_unsigned_long, uint64_t, UINT64_MAX - 2000)

static void other_schedules(int count)
{
    LOOP(int, 0, auto)
    LOOP(int, 0, monotonic : dynamic)
    LOOP(int, 0, nonmonotonic : guided, 4)
    LOOP(int, 0, simd : static, 4)
    LOOP(int, 0, static, 1 << 28)
    for (unsigned kind = omp_sched_static; kind <= omp_sched_auto; kind++) {
        for (int chunk = 0; chunk < 4; chunk += 3) {
            omp_set_schedule((omp_sched_t)kind, chunk);
            LOOP(int, 5, runtime)
        }
    }
}

static void owners(int threads)
{
    omp_set_schedule(omp_sched_static, 3);
#pragma omp parallel for schedule(runtime)
    for (int i = MOST - 1; i >= 0; i--)
        run(MOST - 1 - i);
    for (int at = 0; at < MOST; at++)
        CHECK(owner[at] == at / 3 % threads);
    ran_once(MOST);
#pragma omp parallel for schedule(static, 2) collapse(2)
    for (int row = 0; row < 7; row++)
        for (int column = 0; column < 29; column++)
            run(row * 29 + column);
    for (int at = 0; at < MOST; at++)
        CHECK(owner[at] == at / 2 % threads);
    ran_once(MOST);
#pragma omp parallel for schedule(static)
    for (int i = 0; i < MOST; i++)
        run(i);
    for (int at = 1; at < MOST; at++)
        CHECK(owner[at] == owner[at - 1] || owner[at] == owner[at - 1] + 1);
    CHECK(owner[MOST - 1] == threads - 1);
    ran_once(MOST);
}

// While one thread is held up in its iteration, the others take all the rest.
static void dynamic_balances(void)
{
    int done = 0;
#pragma omp parallel for schedule(dynamic) num_threads(2)
    for (int i = 0; i < 50; i++) {
        if (i == 0)
            await(&done, 49);
        bump(&done);
    }
}

// Threads run many loops ahead of one that is late.
static void without_waiting(void)
{
    int sum = 0;
#pragma omp parallel reduction(+ : sum)
    {
        if (omp_get_thread_num() == 0)
            nap();
        for (int round = 0; round < 50; round++) {
#pragma omp for schedule(dynamic, 2) nowait
            for (int i = 0; i < round; i++)
                sum++;
        }
    }
    CHECK(sum == 49 * 50 / 2);
}

#define ORDERED(type, ...)                                                                         \
    {                                                                                              \
        type next = 0;                                                                             \
        PRAGMA(omp parallel for ordered schedule(__VA_ARGS__))                                     \
        for (type i = 0; i < 100; i++) {                                                           \
            if (i % 3 == 0) {                                                                      \
                PRAGMA(omp ordered)                                                                \
                {                                                                                  \
                    CHECK(i == next);                                                              \
                    next += 3;                                                                     \
                }                                                                                  \
            }                                                                                      \
        }                                                                                          \
        CHECK(next == 102);                                                                        \
    }

static void ordered(void)
{
    ORDERED(int, static)
    ORDERED(unsigned, static, 1)
    ORDERED(int64_t, dynamic, 2)
    ORDERED(uint64_t, guided)
    ORDERED(int, runtime)
}

// Each cell is the sum of three before it, one of which is beyond the edge for the last column.
static void doacross(void)
{
    enum { SIDE = 24 };
    static unsigned cells[SIDE][SIDE + 1], alone[SIDE][SIDE + 1];
    memset(cells, 0, sizeof cells);
    for (int i = 1; i < SIDE; i++)
        for (int j = 1; j < SIDE; j++)
            alone[i][j] = 1 + alone[i - 1][j] + alone[i][j - 1] + alone[i - 1][j + 1];
#pragma omp parallel for ordered(2) schedule(dynamic)
    for (int i = 1; i < SIDE; i++) {
        for (int j = 1; j < SIDE; j++) {
#pragma omp ordered depend(sink : i - 1, j) depend(sink : i, j - 1) depend(sink : i - 1, j + 1)
            cells[i][j] = 1 + cells[i - 1][j] + cells[i][j - 1] + cells[i - 1][j + 1];
#pragma omp ordered depend(source)
        }
    }
    CHECK(memcmp(cells, alone, sizeof cells) == 0);
}

static void sections(void)
{
    int last = 0;
#pragma omp parallel sections lastprivate(last)
    {
#pragma omp section
        run(last = 0);
#pragma omp section
        run(last = 1);
#pragma omp section
        run(last = 2);
    }
    CHECK(last == 2);
    ran_once(3);
}

static void orphaned(void)
{
#pragma omp for schedule(guided, 2)
    for (int i = 0; i < MOST; i++)
        run(i);
}

static void leagues(void)
{
    int sum = 0;
#pragma omp teams distribute parallel for num_teams(3) thread_limit(2) reduction(+ : sum)
    for (int i = 0; i < MOST; i++) {
        CHECK(omp_get_num_teams() == 3 && omp_get_num_threads() <= 2);
        run(i);
        sum += i;
    }
    CHECK(sum == MOST * (MOST - 1) / 2);
    ran_once(MOST);
#pragma omp teams distribute parallel for num_teams(4) dist_schedule(static, 10) schedule(dynamic, 3)
    for (int i = 0; i < MOST; i++) {
        CHECK(omp_get_team_num() == i / 10 % 4);
        run(i);
    }
    ran_once(MOST);
    int squares[MOST];
#pragma omp target teams distribute parallel for map(from : squares) nowait schedule(static, 1)
    for (int i = 0; i < MOST; i++)
        squares[i] = i * i;
#pragma omp taskwait
    for (int i = 0; i < MOST; i++)
        CHECK(squares[i] == i * i);
}

void loops(void)
{
    const int threads = omp_get_max_threads(), counts[] = {0, 1, 6, MOST};
    for (int at = 0; at < 4; at++) {
        of_int(counts[at]);
        of_unsigned(counts[at]);
        of_long(counts[at]);
        of_unsigned_long(counts[at]);
        other_schedules(counts[at]);
    }
    owners(threads);
    dynamic_balances();
    without_waiting();
    ordered();
    doacross();
    sections();
    orphaned();
    ran_once(MOST);
#pragma omp parallel
    orphaned();
    ran_once(MOST);
    leagues();
}
