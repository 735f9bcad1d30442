// What the parts of the OpenMP program share. Its first argument names the part that runs.
#include <omp.h>
#include <stdio.h>
#include <stdlib.h>

#define CHECK(condition)                                                                           \
    do {                                                                                           \
        if (!(condition)) {                                                                        \
            fprintf(stderr, "%s:%d: not so: %s\n", __FILE__, __LINE__, #condition);                \
            _Exit(3);                                                                              \
        }                                                                                          \
    } while (0)

#define PRAGMA(...) _Pragma(#__VA_ARGS__)

static inline int load(int *word) { return __atomic_load_n(word, __ATOMIC_SEQ_CST); }
static inline int bump(int *word) { return __atomic_add_fetch(word, 1, __ATOMIC_SEQ_CST); }

// Lets other threads run.
void nap(void);
// Waits until another thread has made a word at least so large.
void await(int *word, int value);
// Adds 1, slowly, in the unnamed critical section and in that of the name `tally`.
void add_elsewhere(int *unnamed, int *named);

void loops(void);
void regions(void);
void synchronization(void);
void tasks(void);
void many_tasks(void);
void cancellation(void);
void library(void);
