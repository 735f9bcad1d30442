// Fan-outs of any shape, for the scheduler's tests and benchmark. Each argument describes a group of
// children with the fields of `struct group`, as in `fanout count=2,burn=500 count=100,sleep=1`.
//
// The first line of the output is the makespan in milliseconds. Each child then has a line, either
// `0 START END VALUE`, with times in milliseconds since 1970, or `RESULT MESSAGE` if it failed.
// The variable SNAPSHOT_MIB makes the initialization allocate that much memory.
#include <faasm.h>
#include <faasm/faasm.h>
#include <faasm/scheduling.h>

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#define FIELDS(X)                                                                                  \
    /* How the parent starts the children. */                                                      \
    X(count)      /* Their number, by default 1. */                                                \
    X(sequential) /* It awaits each before it chains the next. */                                  \
    X(direct)     /* It does their work itself. */                                                 \
    X(cpus)       /* Each reserves this many cores. */                                             \
    X(reserve)    /* Each reserves this many MiB. */                                               \
    X(near)       /* Child N asks to run near the value `value-N`. */                              \
    /* What each child does, in this order. */                                                     \
    X(record)     /* Appends its index to the value `started`. */                                  \
    X(mib)        /* Allocates this much memory and keeps it. */                                   \
    X(read)       /* Maps `value-N`. Its VALUE is the first word. */                               \
    X(depth)      /* Chains and awaits the same group, to this depth. */                           \
    X(barrier)    /* Spins until all siblings have written to the mapped value `barrier`. */       \
    X(rendezvous) /* Polls until all siblings are in `started`, also across nodes. */              \
    X(gate)       /* Sleeps until the value `gate` exists. */                                      \
    X(sleep)      /* Sleeps for this many milliseconds. */                                         \
    X(burn)       /* Computes this many million steps. */                                          \
    X(spin)       /* Computes for this many milliseconds. */                                       \
    X(until)      /* Computes until this time. Its VALUE counts the rounds... */                   \
    X(from)       /* ...after this time. */                                                        \
    X(progress)   /* Computes forever, and counts the rounds in the first word of `value-0`. */

struct group {
#define DECLARE(name) double name;
    FIELDS(DECLARE)
    int index;
};

enum { BAD_ARGUMENT = 2, NO_MEMORY, STATE_FAILED, CHILD_FAILED };
// Some tens of microseconds.
enum { ROUND_STEPS = 20000 };

static double now(void)
{
    struct timespec time;
    clock_gettime(CLOCK_REALTIME, &time);
    return (double)time.tv_sec * 1e3 + (double)time.tv_nsec / 1e6;
}

static void require(int condition, int result)
{
    if (!condition)
        exit(result);
}

static void compute(uint64_t steps)
{
    static volatile uint64_t state = 88172645463325252u;
    uint64_t x = state;
    while (steps--) {
        x ^= x << 13;
        x ^= x >> 7;
        x ^= x << 17;
    }
    state = x;
}

static void allocate(size_t mib)
{
    volatile char *block = malloc(mib << 20);
    require(block != NULL, NO_MEMORY);
    for (size_t at = 0; at < mib << 20; at += 4096)
        block[at] = 1;
}

FAASM_ZYGOTE()
{
    const char *mib = getenv("SNAPSHOT_MIB");
    if (mib != NULL)
        allocate((size_t)atoi(mib));
    return 0;
}

static const char *value_key(int index)
{
    static char key[32];
    snprintf(key, sizeof key, "value-%d", index);
    return key;
}

static volatile uint32_t *map(const char *key)
{
    void *value = get_state(key, NULL, 0);
    require(value != NULL, STATE_FAILED);
    return value;
}

static void wait_at_barrier(const struct group *group)
{
    // Each child has its own word, so that it needs no atomic instructions.
    volatile uint32_t *arrived = map("barrier");
    arrived[group->index] = 1;
    for (int sibling = 0; sibling < group->count; sibling++)
        while (!arrived[sibling]) {}
}

static void wait_for_rendezvous(size_t count)
{
    const size_t size = count * sizeof(int);
    void *indices = malloc(size);
    for (int64_t found = 0; found < (int64_t)size; compute(100 * ROUND_STEPS)) {
        found = read_appended_state("started", count, indices, size);
        require(found >= 0, STATE_FAILED);
    }
}

static int child(void);

static int chain(const struct group *group)
{
    // The benchmark also measures builds that lack the options.
    if (!group->cpus && !group->reserve && !group->near)
        return chain_call_ptr(child, group, sizeof *group);
    const faasm_call_options options = {
        .cpus = group->cpus,
        .reserve_memory = (uint64_t)group->reserve << 20,
        .near_key = group->near ? value_key(group->index) : NULL,
    };
    return chain_call_ptr_with(child, group, sizeof *group, &options);
}

static void nest(struct group group)
{
    int calls[(int)group.count];
    group.depth--;
    for (group.index = 0; group.index < group.count; group.index++)
        calls[group.index] = chain(&group);
    for (int index = 0; index < group.count; index++)
        require(await_call(calls[index]) == 0, CHILD_FAILED);
}

// Returns the child's line.
static char *work(const struct group *group)
{
    const double start = now();
    uint32_t value = 0;
    if (group->record)
        require(append_state("started", &group->index, sizeof(int)) == 0, STATE_FAILED);
    if (group->mib)
        allocate((size_t)group->mib);
    if (group->read)
        value = *map(value_key(group->index));
    if (group->depth)
        nest(*group);
    if (group->barrier)
        wait_at_barrier(group);
    if (group->rendezvous)
        wait_for_rendezvous((size_t)group->count);
    while (group->gate && state_size("gate") < 0)
        usleep(50000);
    if (group->sleep)
        usleep((unsigned)(group->sleep * 1e3));
    compute((uint64_t)(group->burn * 1e6));
    for (const double end = now() + group->spin; now() < end;)
        compute(ROUND_STEPS);
    for (double time; (time = now()) < group->until; value += time >= group->from)
        compute(ROUND_STEPS);
    if (group->progress)
        for (volatile uint32_t *rounds = map(value_key(0));; ++*rounds)
            compute(ROUND_STEPS);
    char line[128];
    snprintf(line, sizeof line, "0 %.3f %.3f %u", start, now(), value);
    return strdup(line);
}

static int child(void)
{
    const char *line = work((const struct group *)read_call_input(NULL));
    return write_call_output(line, strlen(line));
}

// A field without a value is 1.
static struct group parse(char *text)
{
    struct group group = {.count = 1};
    for (char *value; (value = strsep(&text, ",")) != NULL;) {
        const char *key = strsep(&value, "=");
#define SELECT(name) strcmp(key, #name) == 0 ? &group.name:
        double *field = FIELDS(SELECT) NULL;
        require(field != NULL, BAD_ARGUMENT);
        *field = value != NULL ? atof(value) : 1;
    }
    return group;
}

static void print_outcome(FILE *lines, int call)
{
    const int result = call < 0 ? call : await_call(call);
    if (result == 0) {
        fprintf(lines, "%s\n", get_call_output(call, NULL));
        return;
    }
    const char *error = call_error(call < 0 ? -1 : call);
    error = error != NULL ? error : "";
    fprintf(lines, "%d %.*s\n", result, (int)strcspn(error, "\n"), error);
}

int main(int argc, char **argv)
{
    char *text;
    size_t size, pending = 0;
    FILE *lines = open_memstream(&text, &size);
    int *calls = NULL;
    const double start = now();
    for (int argument = 1; argument < argc; argument++) {
        struct group group = parse(argv[argument]);
        calls = realloc(calls, (pending + (size_t)group.count) * sizeof *calls);
        if (group.barrier) {
            const size_t bytes = (size_t)group.count * sizeof(uint32_t);
            require(set_state("barrier", calloc(1, bytes), bytes) == 0, STATE_FAILED);
        }
        for (; group.index < group.count; group.index++) {
            if (group.direct)
                fprintf(lines, "%s\n", work(&group));
            else if (group.sequential)
                print_outcome(lines, chain(&group));
            else
                calls[pending++] = chain(&group);
        }
    }
    for (size_t index = 0; index < pending; index++)
        print_outcome(lines, calls[index]);
    fclose(lines);
    char *output = malloc(size + 32);
    return write_call_output(output, (size_t)sprintf(output, "%.3f\n%s", now() - start, text));
}
