/* Shared windows, and the attributes, names, groups and hints of windows. */
#include <stdatomic.h>
#include <stdint.h>

#include "rma.h"

static MPI_Comm node;
static int node_rank, node_size;

static MPI_Info info_with(const char *key, const char *value)
{
    MPI_Info info;
    MPI_Info_create(&info);
    MPI_Info_set(info, key, value);
    return info;
}

/* Returns "" for a hint that the window does not report. */
static const char *hint(MPI_Win win, const char *key)
{
    static char value[64];
    int found;
    MPI_Info info;
    MPI_Win_get_info(win, &info);
    MPI_Info_get(info, key, sizeof value - 1, value, &found);
    MPI_Info_free(&info);
    return found ? value : "";
}

/* Rank r has r integers, so rank 0 has none. Unlike MPICH, Open MPI 4.1 does not report the sizes
 * that were requested. */
static void shared_segments(int is_contiguous)
{
    MPI_Info info = info_with("alloc_shared_noncontig", is_contiguous ? "false" : "true");
    MPI_Win win;
    MPI_Aint bytes;
    int *own, *other, *next = NULL, unit, got = 0;
    MPI_Win_allocate_shared(node_rank * sizeof(int), sizeof(int), info, node, &own, &win);
    MPI_Info_free(&info);
    MPI_Win_lock_all(MPI_MODE_NOCHECK, win);
    for (int i = 0; i < node_rank; i++)
        own[i] = 10 * node_rank + i;
    MPI_Win_sync(win);
    MPI_Barrier(node);
    MPI_Win_sync(win);
    for (int r = 1; r < node_size; r++) {
        MPI_Win_shared_query(win, r, &bytes, &unit, &other);
        CHECK(bytes == r * (MPI_Aint)sizeof(int) && unit == sizeof(int));
        CHECK(other[r - 1] == 11 * r - 1 && (r != node_rank || other == own));
        CHECK(!is_contiguous || r == 1 || other == next);
        next = other + r;
        MPI_Get(&got, 1, MPI_INT, r, r - 1, 1, MPI_INT, win);
        MPI_Win_flush(r, win);
        CHECK(got == 11 * r - 1);
    }
    MPI_Win_shared_query(win, MPI_PROC_NULL, &bytes, &unit, &other);
    CHECK(node_size == 1 ? bytes == 0 : bytes == sizeof(int) && *other == 10);
    MPI_Win_unlock_all(win);
    MPI_Win_free(&win);
}

static void c11_atomics_work_on_shared_memory(void)
{
    MPI_Win win;
    MPI_Aint bytes;
    int unit;
    atomic_llong *counter;
    MPI_Win_allocate_shared(node_rank ? 0 : sizeof *counter, 1, MPI_INFO_NULL, node, &counter, &win);
    MPI_Win_shared_query(win, 0, &bytes, &unit, &counter);
    if (node_rank == 0)
        atomic_store(counter, 0);
    MPI_Barrier(node);
    for (int i = 0; i < 2000000; i++)
        atomic_fetch_add(counter, 1);
    MPI_Barrier(node);
    CHECK(atomic_load(counter) == 2000000LL * node_size);
    MPI_Win_free(&win);
}

static int attribute(MPI_Win win, int key)
{
    int *value, found;
    MPI_Win_get_attr(win, key, &value, &found);
    CHECK(found);
    return key == MPI_WIN_SIZE ? (int)*(MPI_Aint *)value : *value;
}

static int count_deletion(MPI_Win win, int key, void *value, void *extra)
{
    CHECK(win != MPI_WIN_NULL && key != MPI_KEYVAL_INVALID);
    *(int *)extra += (int)(intptr_t)value;
    return MPI_SUCCESS;
}

static void properties(enum flavor flavor)
{
    static const int FLAVOR_CONSTANTS[] = {
        MPI_WIN_FLAVOR_CREATE, MPI_WIN_FLAVOR_ALLOCATE, MPI_WIN_FLAVOR_DYNAMIC
    };
    struct window w = open_window(flavor, 24);
    void *value;
    int found, key, deleted = 0, len, comparison;
    MPI_Win_get_attr(w.win, MPI_WIN_BASE, &value, &found);
    CHECK(found && value == (flavor == DYNAMIC ? MPI_BOTTOM : w.base));
    CHECK(attribute(w.win, MPI_WIN_SIZE) == (flavor == DYNAMIC ? 0 : 24));
    CHECK(attribute(w.win, MPI_WIN_DISP_UNIT) == 1);
    CHECK(attribute(w.win, MPI_WIN_CREATE_FLAVOR) == FLAVOR_CONSTANTS[flavor]);
    CHECK(attribute(w.win, MPI_WIN_MODEL) == MPI_WIN_UNIFIED);

    MPI_Win_create_keyval(MPI_WIN_NULL_COPY_FN, count_deletion, &key, &deleted);
    MPI_Win_set_attr(w.win, key, (void *)1);
    MPI_Win_set_attr(w.win, key, (void *)2);
    MPI_Win_get_attr(w.win, key, &value, &found);
    CHECK(found && value == (void *)2 && deleted == 1);
    MPI_Win_delete_attr(w.win, key);
    MPI_Win_get_attr(w.win, key, &value, &found);
    CHECK(!found && deleted == 3);
    MPI_Win_set_attr(w.win, key, (void *)4);
    MPI_Win_free_keyval(&key);

    char name[MPI_MAX_OBJECT_NAME];
    MPI_Win_get_name(w.win, name, &len);
    CHECK(len == 0);
    MPI_Win_set_name(w.win, "halo");
    MPI_Win_get_name(w.win, name, &len);
    CHECK(len == 4 && strcmp(name, "halo") == 0);

    MPI_Group group, world;
    MPI_Win_get_group(w.win, &group);
    MPI_Comm_group(MPI_COMM_WORLD, &world);
    MPI_Group_compare(group, world, &comparison);
    CHECK(comparison == MPI_IDENT);
    MPI_Group_free(&group);
    MPI_Group_free(&world);

    CHECK(strcmp(hint(w.win, "accumulate_ordering"), "rar,raw,war,waw") == 0);
    MPI_Info info = info_with("accumulate_ordering", "none");
    MPI_Info_set(info, "unknown", "true");
    MPI_Win_set_info(w.win, info);
    MPI_Info_free(&info);
    CHECK(strcmp(hint(w.win, "accumulate_ordering"), "none") == 0);
    CHECK(strcmp(hint(w.win, "no_locks"), "false") == 0 && !*hint(w.win, "unknown"));
    close_window(&w);
    CHECK(deleted == 7);
}

/* The window outlives its communicator, whose ranks are in reverse order. */
static void aligned_window_on_a_freed_communicator(void)
{
    MPI_Comm reversed;
    MPI_Win win;
    MPI_Info info = info_with("mpi_minimum_memory_alignment", "4096");
    int *cells;
    MPI_Comm_split(MPI_COMM_WORLD, 0, -rank, &reversed);
    MPI_Win_allocate(2 * sizeof(int), sizeof(int), info, reversed, &cells, &win);
    MPI_Comm_free(&reversed);
    MPI_Info_free(&info);
    MPI_Win_fence(0, win);
    MPI_Put(&rank, 1, MPI_INT, size - 1 - right, 1, 1, MPI_INT, win);
    MPI_Win_fence(0, win);
    CHECK(cells[1] == left);
#ifdef __wasm__
    /* Other implementations may ignore the hint, and may share the memory of such a window. */
    MPI_Aint bytes;
    int unit, *queried;
    CHECK((uintptr_t)cells % 4096 == 0);
    MPI_Win_shared_query(win, size - 1 - rank, &bytes, &unit, &queried);
    CHECK(bytes == 2 * sizeof(int) && queried == cells);
    MPI_Win_shared_query(win, size - 1 - right, &bytes, &unit, &queried);
    CHECK(size == 1 || bytes == 0);
#endif
    MPI_Win_free(&win);
}

int main(int argc, char **argv)
{
    start(&argc, &argv);
    MPI_Comm_split_type(MPI_COMM_WORLD, MPI_COMM_TYPE_SHARED, 0, MPI_INFO_NULL, &node);
    MPI_Comm_rank(node, &node_rank);
    MPI_Comm_size(node, &node_size);
    shared_segments(1);
    shared_segments(0);
    c11_atomics_work_on_shared_memory();
    for (enum flavor flavor = 0; flavor < FLAVORS; flavor++)
        properties(flavor);
    aligned_window_on_a_freed_communicator();
    MPI_Comm_free(&node);
    MPI_Finalize();
}
