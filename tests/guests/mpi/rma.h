/* What the tests of one-sided communication share. */
#ifndef RMA_H
#define RMA_H

#include "check.h"

static int rank, size, left, right;

static inline void start(int *argc, char ***argv)
{
    MPI_Init(argc, argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    MPI_Comm_size(MPI_COMM_WORLD, &size);
    left = (rank + size - 1) % size;
    right = (rank + 1) % size;
}

enum flavor { CREATED, ALLOCATED, DYNAMIC, FLAVORS };

/* A window of zeros on MPI_COMM_WORLD, whose displacement unit is one byte. */
struct window {
    MPI_Win win;
    void *base;
    enum flavor flavor;
    /* The displacement of each rank's first byte. */
    MPI_Aint *start;
};

static inline struct window open_window(enum flavor flavor, MPI_Aint bytes)
{
    struct window w = { .flavor = flavor, .start = calloc(size, sizeof(MPI_Aint)) };
    if (flavor == ALLOCATED)
        MPI_Win_allocate(bytes, 1, MPI_INFO_NULL, MPI_COMM_WORLD, &w.base, &w.win);
    else
        CHECK((w.base = malloc(bytes)));
    if (flavor == CREATED)
        MPI_Win_create(w.base, bytes, 1, MPI_INFO_NULL, MPI_COMM_WORLD, &w.win);
    if (flavor == DYNAMIC) {
        MPI_Aint address;
        MPI_Win_create_dynamic(MPI_INFO_NULL, MPI_COMM_WORLD, &w.win);
        MPI_Win_attach(w.win, w.base, bytes);
        MPI_Get_address(w.base, &address);
        MPI_Allgather(&address, 1, MPI_AINT, w.start, 1, MPI_AINT, MPI_COMM_WORLD);
    }
    memset(w.base, 0, bytes);
    MPI_Barrier(MPI_COMM_WORLD);
    return w;
}

static inline void close_window(struct window *w)
{
    MPI_Barrier(MPI_COMM_WORLD);
    if (w->flavor == DYNAMIC)
        MPI_Win_detach(w->win, w->base);
    CHECK(MPI_Win_free(&w->win) == MPI_SUCCESS && w->win == MPI_WIN_NULL);
    if (w->flavor != ALLOCATED)
        free(w->base);
    free(w->start);
}

static inline MPI_Group group_of(int count, const int *ranks)
{
    MPI_Group world, group;
    MPI_Comm_group(MPI_COMM_WORLD, &world);
    MPI_Group_incl(world, count, ranks, &group);
    MPI_Group_free(&world);
    return group;
}

static inline MPI_Datatype committed_vector(int count, int length, int stride, MPI_Datatype type)
{
    MPI_Datatype vector;
    MPI_Type_vector(count, length, stride, type, &vector);
    MPI_Type_commit(&vector);
    return vector;
}

#endif
