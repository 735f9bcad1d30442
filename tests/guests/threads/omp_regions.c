// Parallel regions: their sizes, variables and nesting; and what makes threads wait for each other.
#include "omp_check.h"

#include <complex.h>
#include <faasm/shared_mem.h>
#include <pthread.h>

// All threads of a team run at once, each with a number of its own, whatever the team before was.
static void sizes(void)
{
    const int sizes[] = {1, 5, 2, 40, 3, 1, 8};
    for (int at = 0; at < 7; at++) {
        int seen[40] = {0}, there = 0;
#pragma omp parallel num_threads(sizes[at]) proc_bind(spread)
        {
            CHECK(omp_get_num_threads() == sizes[at] && omp_in_parallel() == (sizes[at] > 1));
            bump(&seen[omp_get_thread_num()]);
            bump(&there);
            await(&there, sizes[at]);
        }
        for (int number = 0; number < 40; number++)
            CHECK(seen[number] == (number < sizes[at]));
    }
    for (int round = 0; round < 500; round++) {
        int count = 0;
#pragma omp parallel num_threads(1 + round % 4) if (round % 7) reduction(+ : count)
        count++;
        CHECK(count == (round % 7 ? 1 + round % 4 : 1));
    }
#pragma omp parallel num_threads(9) if (sizes[0] == 0)
    CHECK(omp_get_level() == 1 && omp_get_active_level() == 0);
    const int threads = omp_get_max_threads();
#pragma omp parallel
    CHECK(omp_get_num_threads() == threads);
}

#define TEN(each, n) each(n##0) each(n##1) each(n##2) each(n##3) each(n##4) each(n##5) each(n##6) each(n##7) each(n##8) each(n##9)
#define SIXTY(each, n) TEN(each, n##0) TEN(each, n##1) TEN(each, n##2) TEN(each, n##3) TEN(each, n##4) TEN(each, n##5)
#define DECLARE(n) int v##n = n;
#define NEGATE(n) v##n = -v##n;
#define NEGATED(n) CHECK(v##n == -n);

static void variables(int length)
{
    SIXTY(DECLARE, 1) SIXTY(DECLARE, 2)
    double real = 0.1, numbers[length];
    long long wide = 1ll << 40;
    char small = 'x';
    float single = 2.5f;
#pragma omp parallel firstprivate(real, wide, small, single) num_threads(2)
    {
        CHECK(real == 0.1 && wide == 1ll << 40 && small == 'x' && single == 2.5f);
        if (omp_get_thread_num() == 1) {
            SIXTY(NEGATE, 1) SIXTY(NEGATE, 2)
            numbers[length - 1] = real;
        }
    }
    SIXTY(NEGATED, 1) SIXTY(NEGATED, 2)
    CHECK(numbers[length - 1] == 0.1);
}

static int own;
#pragma omp threadprivate(own)

static void private_variables(void)
{
    own = 100;
#pragma omp parallel copyin(own)
    own += omp_get_thread_num();
#pragma omp parallel
    {
        CHECK(own == 100 + omp_get_thread_num());
        for (int round = 0; round < 20; round++) {
            double chosen = -1;
#pragma omp single copyprivate(chosen, own)
            chosen = own = round;
            CHECK(chosen == round && own == round);
        }
    }
}

static void nested(void)
{
    omp_set_max_active_levels(1);
#pragma omp parallel num_threads(2)
#pragma omp parallel num_threads(3)
    CHECK(omp_get_num_threads() == 1 && omp_get_level() == 2 && omp_in_parallel());
    omp_set_max_active_levels(2);
    int seen[2][3] = {{0}}, there = 0;
#pragma omp parallel num_threads(2)
    {
        omp_set_num_threads(3);
#pragma omp parallel
        {
            CHECK(omp_get_team_size(0) == 1 && omp_get_team_size(1) == 2 && omp_get_team_size(2) == 3);
            CHECK(omp_get_team_size(3) == -1 && omp_get_ancestor_thread_num(-1) == -1);
            bump(&seen[omp_get_ancestor_thread_num(1)][omp_get_thread_num()]);
            bump(&there);
            await(&there, 6);
#pragma omp parallel
            CHECK(omp_get_num_threads() == 1 && omp_get_active_level() == 2 && omp_get_level() == 3);
        }
    }
    for (int at = 0; at < 6; at++)
        CHECK(seen[at / 3][at % 3] == 1);
    omp_set_max_active_levels(1);
}

static void *sum_in_own_team(void *size)
{
    omp_set_num_threads(*(int *)size);
    for (int round = 0; round < 20; round++) {
        int sum = 0;
#pragma omp parallel for schedule(dynamic) reduction(+ : sum)
        for (int i = 0; i < 30; i++)
            sum += omp_get_num_threads();
        CHECK(sum == 30 * *(int *)size);
    }
    return NULL;
}

static void *begin_one_region(void *count)
{
#pragma omp parallel num_threads(30)
    bump(count);
    return NULL;
}

static void from_pthreads(void)
{
    const int before = omp_get_max_threads();
    pthread_t threads[3];
    int sizes[] = {2, 3, 4}, count = 0;
    for (int at = 0; at < 3; at++)
        CHECK(pthread_create(&threads[at], NULL, sum_in_own_team, &sizes[at]) == 0);
    for (int at = 0; at < 3; at++)
        CHECK(pthread_join(threads[at], NULL) == 0);
    CHECK(omp_get_max_threads() == before);
    // Were teams to outlive their threads, their stacks would fill the memory.
    for (int round = 0; round < 40; round++)
        CHECK(pthread_create(threads, NULL, begin_one_region, &count) == 0 && pthread_join(*threads, NULL) == 0);
    CHECK(count == 40 * 30);
}

void regions(void)
{
    const int threads = omp_get_max_threads();
    sizes();
    variables(threads + 1);
    private_variables();
    nested();
    CHECK(omp_get_max_threads() == threads);
    from_pthreads();
    CHECK(omp_pause_resource_all(omp_pause_hard) == 0);
    private_variables();
}

static void barriers(int threads)
{
    int arrived = 0, singles = 0, masters = 0;
#pragma omp parallel
    for (int round = 1; round <= 100; round++) {
        bump(&arrived);
#pragma omp barrier
        CHECK(load(&arrived) == round * threads);
#pragma omp single nowait
        bump(&singles);
#pragma omp masked filter(threads - 1)
        masters += omp_get_thread_num() + 1;
#pragma omp flush
#pragma omp single
        bump(&singles);
    }
    CHECK(singles == 200 && masters == 100 * threads);
}

// Those of one name exclude each other in all files; those of different names do not.
static void critical_sections(void)
{
    int unnamed = 0, named = 0, inside = 0;
#pragma omp parallel num_threads(4)
    for (int round = 0; round < 10; round++) {
        add_elsewhere(&unnamed, &named);
#pragma omp critical
        unnamed++;
#pragma omp critical(tally) hint(omp_sync_hint_contended)
        named++;
    }
    CHECK(unnamed == 80 && named == 80);
#pragma omp parallel num_threads(2)
    if (omp_get_thread_num() == 0) {
#pragma omp critical(one)
        bump(&inside), await(&inside, 2);
    } else {
#pragma omp critical(other)
        bump(&inside), await(&inside, 2);
    }
}

static void atomics(int threads)
{
    int whole = 0, tickets = 0;
    double real = 0;
    long double quad = 0;
    double complex pair = 0;
    float complex small_pair = 0;
#pragma omp parallel reduction(+ : tickets)
    for (int round = 0; round < 500; round++) {
        int ticket;
#pragma omp atomic capture
        ticket = ++whole;
        tickets += ticket;
#pragma omp atomic
        real += 0.5;
#pragma omp atomic
        quad += 1;
#pragma omp atomic
        pair += 1 + 2 * I;
#pragma omp atomic
        small_pair += I;
    }
    const int all = 500 * threads;
    CHECK(whole == all && tickets == all * (all + 1) / 2 && real == all / 2 && quad == all);
    CHECK(pair == all + 2 * all * I && small_pair == all * I);
    long double old;
#pragma omp atomic capture
    { old = quad; quad = 7; }
    CHECK(old == all && quad == 7);
#pragma omp atomic write
    quad = 9;
#pragma omp atomic read
    old = quad;
    CHECK(old == 9);
}

typedef struct {
    int value, at;
} best_t;
#pragma omp declare reduction(best:best_t : omp_out = omp_in.value > omp_out.value ? omp_in : omp_out) \
    initializer(omp_priv = (best_t){-1, -1})

static void reductions(void)
{
    int counts[4] = {0}, least = 1000, all = 1;
    long double product = 1;
    best_t best = {-1, -1};
#pragma omp parallel
    {
#pragma omp for reduction(+ : counts[:4]) reduction(min : least) reduction(&& : all) reduction(* : product) \
    reduction(best : best)
        for (int i = 1; i <= 100; i++) {
            counts[i % 4]++;
            least = i < least ? i : least;
            all = all && i > 0;
            product *= i % 10 ? 1 : 2;
            if (i * 37 % 101 > best.value)
                best = (best_t){i * 37 % 101, i};
        }
        CHECK(counts[3] == 25 && least == 1 && all && product == 1024 && best.value == 100 && best.at == 30);
    }
}

static void locks(int threads)
{
    omp_lock_t lock;
    omp_nest_lock_t nest;
    int plain = 0, nested = 0, local = 0;
    omp_init_lock(&lock);
    omp_init_nest_lock(&nest);
    FAASM_REDUCE(local, FAASM_TYPE_INT, FAASM_OP_SUM)
#pragma omp parallel
    for (int round = 0; round < 300; round++) {
        omp_set_lock(&lock);
        plain++;
        omp_unset_lock(&lock);
        omp_set_nest_lock(&nest);
        CHECK(omp_test_nest_lock(&nest) == 2);
        omp_unset_nest_lock(&nest);
        nested++;
        omp_unset_nest_lock(&nest);
        FAASM_START_CRITICAL_LOCAL()
        const int before = local;
        if (round == 0)
            nap();
        local = before + 1;
        FAASM_ATOMIC_INCR(local)
        FAASM_END_CRITICAL_LOCAL()
    }
    CHECK(plain == 300 * threads && nested == 300 * threads && local == 600 * threads);
    CHECK(omp_test_lock(&lock) && omp_test_nest_lock(&nest) == 1);
    // The tasks of a region are others than the one that holds the locks.
#pragma omp parallel
    CHECK(!omp_test_lock(&lock) && !omp_test_nest_lock(&nest));
    omp_unset_lock(&lock);
    omp_unset_nest_lock(&nest);
    omp_destroy_lock(&lock);
    omp_destroy_nest_lock(&nest);
}

void synchronization(void)
{
    const int threads = omp_get_max_threads();
    barriers(threads);
    critical_sections();
    atomics(threads);
    reductions();
    locks(threads);
}
