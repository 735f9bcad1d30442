/* Datatypes and operations, compared with local packing and MPI_Reduce_local. The optional argument
 * is the number of elements of the large transfers. MPICH passes this test. Open MPI 4.1 fails it
 * at MPI_Get_accumulate with derived datatypes. */
#include "rma.h"

static int count = 30000;

static int value_of(int origin, int index) { return origin * 1000003 + index; }

/* Returns layouts of `count` integers within 3 * count. */
static MPI_Datatype layout(int kind)
{
    MPI_Datatype type;
    int *at = malloc(count * sizeof *at);
    for (int i = 0; i < count; i++)
        at[i] = kind == 2 ? 3 * i + i * i % 7 % 3 : 3 * (count - 1 - i);
    if (kind == 0)
        MPI_Type_contiguous(count, MPI_INT, &type);
    else if (kind == 1)
        MPI_Type_vector(count / 5, 5, 13, MPI_INT, &type);
    else
        MPI_Type_create_indexed_block(count, 1, at, MPI_INT, &type);
    MPI_Type_commit(&type);
    free(at);
    return type;
}

static void copy(const int *from, MPI_Datatype from_type, int *to, MPI_Datatype to_type)
{
    MPI_Sendrecv(from, 1, from_type, 0, 0, to, 1, to_type, 0, 0, MPI_COMM_SELF, MPI_STATUS_IGNORE);
}

static void derived_types(enum flavor flavor, int origin_kind, int target_kind)
{
    const size_t bytes = 3 * count * sizeof(int);
    struct window w = open_window(flavor, bytes);
    MPI_Datatype origin = layout(origin_kind), target = layout(target_kind);
    int *own = malloc(bytes), *lefts = malloc(bytes), *got = calloc(1, bytes);
    int *expected = calloc(1, bytes), *cells = w.base;
    for (int i = 0; i < 3 * count; i++)
        own[i] = value_of(rank, i), lefts[i] = value_of(left, i);
    MPI_Win_fence(0, w.win);
    MPI_Put(own, 1, origin, right, w.start[right], 1, target, w.win);
    MPI_Win_fence(0, w.win);
    copy(lefts, origin, expected, target);
    CHECK(memcmp(cells, expected, bytes) == 0);
    MPI_Win_fence(0, w.win);
    MPI_Get_accumulate(own, 1, origin, got, 1, origin, right, w.start[right], 1, target, MPI_SUM, w.win);
    MPI_Win_fence(0, w.win);
    for (int i = 0; i < 3 * count; i++)
        CHECK(cells[i] == 2 * expected[i]);
    memset(expected, 0, bytes);
    copy(own, origin, expected, origin);
    CHECK(memcmp(got, expected, bytes) == 0);
    MPI_Get(got, 1, origin, right, w.start[right], 1, target, w.win);
    /* A datatype may be freed while an operation uses it. */
    MPI_Type_free(&origin);
    MPI_Type_free(&target);
    MPI_Win_fence(MPI_MODE_NOSUCCEED, w.win);
    for (int i = 0; i < 3 * count; i++)
        CHECK(got[i] == 2 * expected[i]);
    free(own), free(lefts), free(got), free(expected);
    close_window(&w);
}

#define CHECK_OPERATIONS(T, type, ...)                                                             \
    do {                                                                                           \
        const MPI_Op ops[] = { __VA_ARGS__ };                                                      \
        for (size_t i = 0; i < sizeof ops / sizeof *ops; i++) {                                    \
            T first[3] = { 6, 0, 3 }, second[3] = { 5, 1, 0 }, before[3], after[3];                \
            const MPI_Aint at = w.start[right];                                                    \
            MPI_Accumulate(first, 3, type, right, at, 3, type, MPI_REPLACE, w.win);                \
            MPI_Get_accumulate(second, 3, type, before, 3, type, right, at, 3, type, ops[i], w.win); \
            MPI_Get_accumulate(NULL, 0, type, after, 3, type, right, at, 3, type, MPI_NO_OP, w.win); \
            MPI_Win_flush(right, w.win);                                                           \
            CHECK(before[0] == first[0] && before[1] == first[1] && before[2] == first[2]);        \
            MPI_Reduce_local(second, first, 3, type, ops[i]);                                      \
            CHECK(after[0] == first[0] && after[1] == first[1] && after[2] == first[2]);           \
        }                                                                                          \
    } while (0)
#define ORDERED MPI_SUM, MPI_PROD, MPI_MIN, MPI_MAX
#define LOGICAL MPI_LAND, MPI_LOR, MPI_LXOR
#define BITWISE MPI_BAND, MPI_BOR, MPI_BXOR

static void every_operation_applies_in_order(void)
{
    struct window w = open_window(ALLOCATED, 128);
    MPI_Win_lock(MPI_LOCK_SHARED, right, 0, w.win);
    CHECK_OPERATIONS(signed char, MPI_SIGNED_CHAR, ORDERED, LOGICAL, BITWISE);
    CHECK_OPERATIONS(unsigned short, MPI_UNSIGNED_SHORT, ORDERED, LOGICAL, BITWISE);
    CHECK_OPERATIONS(long, MPI_LONG, ORDERED, LOGICAL, BITWISE);
    CHECK_OPERATIONS(long long, MPI_LONG_LONG, ORDERED, LOGICAL, BITWISE);
    CHECK_OPERATIONS(float, MPI_FLOAT, ORDERED);
    CHECK_OPERATIONS(long double, MPI_LONG_DOUBLE, ORDERED);
    CHECK_OPERATIONS(long double _Complex, MPI_C_LONG_DOUBLE_COMPLEX, MPI_SUM, MPI_PROD);
    CHECK_OPERATIONS(_Bool, MPI_C_BOOL, LOGICAL);
    CHECK_OPERATIONS(unsigned char, MPI_BYTE, BITWISE);
    MPI_Win_unlock(right, w.win);
    close_window(&w);
}

/* These elements have a gap, and a size that does not divide the size of a batch. */
static void pairs(enum flavor flavor)
{
    struct pair { short value; int index; } *own = malloc(count * sizeof *own);
    struct window w = open_window(flavor, count * sizeof *own);
    for (int i = 0; i < count; i++)
        own[i] = (struct pair){ (short)(i % size == rank ? 2 : 1), rank };
    MPI_Win_fence(0, w.win);
    MPI_Accumulate(own, count, MPI_SHORT_INT, 0, w.start[0], count, MPI_SHORT_INT, MPI_MAXLOC, w.win);
    MPI_Win_fence(MPI_MODE_NOSUCCEED, w.win);
    const struct pair *cells = w.base;
    for (int i = 0; i < count && rank == 0; i++)
        CHECK(cells[i].value == 2 && cells[i].index == i % size);
    free(own);
    close_window(&w);
}

/* Three kinds of atomic operation increment one counter, and none may lose an update. */
static void atomics_are_atomic_together(void)
{
    struct window w = open_window(CREATED, sizeof(long long));
    const long long one = 1;
    long long seen = 0, previous = -1;
    MPI_Win_lock_all(0, w.win);
    for (int round = 0; round < 40; round++) {
        MPI_Accumulate(&one, 1, MPI_LONG_LONG, 0, 0, 1, MPI_LONG_LONG, MPI_SUM, w.win);
        MPI_Fetch_and_op(&one, &seen, MPI_LONG_LONG, 0, 0, MPI_SUM, w.win);
        MPI_Win_flush_local(0, w.win);
        CHECK(seen > previous);
        do {
            const long long next = (previous = seen) + 1;
            MPI_Compare_and_swap(&next, &previous, &seen, MPI_LONG_LONG, 0, 0, w.win);
            MPI_Win_flush(0, w.win);
        } while (seen != previous);
    }
    MPI_Barrier(MPI_COMM_WORLD);
    MPI_Win_sync(w.win);
    CHECK(rank > 0 || *(long long *)w.base == 3 * 40 * size);
    MPI_Win_unlock_all(w.win);
    close_window(&w);
}

/* Far more operations than any queue holds, while other ranks hold the lock. */
static void flood(void)
{
    struct window w = open_window(ALLOCATED, sizeof(int));
    const int one = 1;
    MPI_Win_lock(MPI_LOCK_EXCLUSIVE, 0, 0, w.win);
    for (int i = 0; i < count; i++)
        MPI_Accumulate(&one, 1, MPI_INT, 0, 0, 1, MPI_INT, MPI_SUM, w.win);
    MPI_Win_unlock(0, w.win);
    MPI_Barrier(MPI_COMM_WORLD);
    MPI_Win_fence(MPI_MODE_NOSUCCEED, w.win);
    CHECK(rank > 0 || *(int *)w.base == count * size);
    close_window(&w);
}

int main(int argc, char **argv)
{
    start(&argc, &argv);
    if (argc > 1)
        count = atoi(argv[1]) / 5 * 5;
    for (int kind = 0; kind < 4; kind++) {
        derived_types(kind % 2 ? CREATED : ALLOCATED, kind, kind);
        derived_types(DYNAMIC, (kind + 1) % 4, kind);
    }
    every_operation_applies_in_order();
    pairs(CREATED);
    pairs(DYNAMIC);
    atomics_are_atomic_together();
    flood();
    MPI_Finalize();
}
