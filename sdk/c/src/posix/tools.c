// Functions of other libcs that need nothing of the machine but the libc's own.
#define _GNU_SOURCE
#include <errno.h>
#include <fenv.h>
#include <ftw.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>
#include <unistd.h>

// What `visits` passes on to: it may be used within itself.
static int (*visitor)(const char *, const struct stat *, int);

static int visits(const char *path, const struct stat *about, int type, struct FTW *where)
{
    (void)where;
    return visitor(path, about, type == FTW_SLN ? FTW_NS : type);
}

int ftw(const char *path, int (*visit)(const char *, const struct stat *, int), int most)
{
    int (*before)(const char *, const struct stat *, int) = visitor;
    visitor = visit;
    int result = nftw(path, visits, most, 0);
    visitor = before;
    return result;
}

ssize_t getrandom(void *into, size_t size, unsigned flags)
{
    (void)flags;
    for (size_t done = 0; done < size;) {
        size_t part = size - done < 256 ? size - done : 256;
        if (getentropy((char *)into + done, part) != 0)
            return -1;
        done += part;
    }
    return (ssize_t)size;
}

void *rawmemchr(const void *memory, int byte) { return memchr(memory, byte, (size_t)-1); }

// Nothing is told of how a program ends.
int on_exit(void (*run)(int, void *), void *argument)
{
    (void)run, (void)argument;
    return -1;
}

int srand48_r(long seed, struct drand48_data *state)
{
    state->__faasm_x[0] = 0x330e;
    state->__faasm_x[1] = (unsigned short)seed;
    state->__faasm_x[2] = (unsigned short)((unsigned long)seed >> 16);
    return 0;
}

int erand48_r(unsigned short x[3], struct drand48_data *state, double *result)
{
    (void)state;
    *result = erand48(x);
    return 0;
}

int nrand48_r(unsigned short x[3], struct drand48_data *state, long *result)
{
    (void)state;
    *result = nrand48(x);
    return 0;
}

int jrand48_r(unsigned short x[3], struct drand48_data *state, long *result)
{
    (void)state;
    *result = jrand48(x);
    return 0;
}

int drand48_r(struct drand48_data *state, double *result)
{
    return erand48_r(state->__faasm_x, state, result);
}

int lrand48_r(struct drand48_data *state, long *result)
{
    return nrand48_r(state->__faasm_x, state, result);
}

int mrand48_r(struct drand48_data *state, long *result)
{
    return jrand48_r(state->__faasm_x, state, result);
}

// Numbers do not trap.
int feenableexcept(int which) { return (which & FE_ALL_EXCEPT) == 0 ? 0 : -1; }

int fedisableexcept(int which)
{
    (void)which;
    return 0;
}

int fegetexcept(void) { return 0; }
