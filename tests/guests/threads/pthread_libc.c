// What threads share of the libc: the heap, streams, paths, mappings and random numbers.
#define _GNU_SOURCE
#include <errno.h>
#include <limits.h>
#include <malloc.h>
#include <sched.h>
#include <stdatomic.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#include "pthread_check.h"

#define PLACES 256
#define LINES 500
#ifdef __LP64__
#define BEYOND_LONG "9223372036854775808"
#define BEYOND_UNSIGNED_LONG "18446744073709551616"
#else
#define BEYOND_LONG "2147483648"
#define BEYOND_UNSIGNED_LONG "4294967296"
#endif

// Each block begins with its size, and is filled with a byte that follows from that.
static unsigned char *_Atomic places[PLACES];

static size_t checked_size(const unsigned char *block)
{
    const size_t size = *(const size_t *)block;
    for (size_t at = sizeof size; at < size; at += 1 + at / 16)
        CHECK(block[at] == (unsigned char)size);
    CHECK(block[size - 1] == (unsigned char)size);
    return size;
}

// Blocks go from thread to thread, and mappings make gaps in the heap.
static void *churn(void *number)
{
    unsigned seed = (unsigned)(uintptr_t)number;
    for (int round = 0; round < 20000; round++) {
        const size_t size = sizeof size + 1 + (size_t)rand_r(&seed) % (round % 64 == 0 ? 1 << 19 : round % 4 == 0 ? 8000 : 300);
        unsigned char *_Atomic *const place = &places[rand_r(&seed) % PLACES];
        unsigned char *block, *const old = atomic_exchange(place, NULL);
        const size_t had = old != NULL ? checked_size(old) : 0, align = (size_t)16 << round % 9;
        const int how = rand_r(&seed) % 4;
        if (how == 0) {
            CHECK((block = realloc(old, size)) != NULL);
            CHECK(had == 0 || block[(had < size ? had : size) - 1] == (unsigned char)had);
        } else {
            free(old);
            block = how == 1 ? malloc(size) : how == 2 ? calloc(size, 1) : aligned_alloc(align, size);
            CHECK(block != NULL && (uintptr_t)block % (how == 3 ? align : 16) == 0);
            for (size_t at = 0; how == 2 && at < size; at++)
                CHECK(((volatile unsigned char *)block)[at] == 0);
        }
        CHECK(malloc_usable_size(block) >= size);
        memset(block, (unsigned char)size, malloc_usable_size(block));
        *(size_t *)block = size;
        free(atomic_exchange(place, block));
        if (round % 1000 == 0) {
            const size_t length = round % 2000 == 0 ? 1 << 20 : 8192;
            char *const mapped = mmap(NULL, length, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
            CHECK(mapped != MAP_FAILED && mapped[length - 1]++ == 0);
            sched_yield();
            CHECK(mapped[length - 1] == 1 && munmap(mapped, length) == 0);
        }
    }
    return NULL;
}

static void heap(void)
{
    together(churn);
    // Some hundred MB went through it.
    CHECK(__builtin_wasm_memory_size(0) < (96 << 20) / 65536);
    void *volatile huge = malloc(SIZE_MAX - 8);
    CHECK(huge == NULL && (huge = calloc(1 << 16, 1 << 16)) == NULL && (huge = malloc(0xe0000000)) == NULL);
}

static FILE *stream;
static atomic_uint drawn;

static void *print(void *number)
{
    char name[32], text[32];
    snprintf(name, sizeof name, "folder/%*d", (int)(intptr_t)number * 5, (int)(intptr_t)number);
    for (int line = 0; line < LINES; line++) {
        fprintf(stream, "%d %s %d\n", line, "is", line);
        flockfile(stream);
        fprintf(stream, "%d is", line);
        if (line % 20 == 0)
            sched_yield();
        fprintf(stream, " %d\n", line);
        funlockfile(stream);
        drawn += (unsigned)random();
        if (line % 20 != 0)
            continue;
        FILE *const own = fopen(name, "w+");
        CHECK(own != NULL && fputs(name, own) >= 0 && fclose(own) == 0);
        FILE *const again = fopen(name, "r");
        CHECK(again != NULL && fgets(text, sizeof text, again) != NULL && strcmp(text, name) == 0);
        CHECK(fclose(again) == 0);
    }
    return NULL;
}

static void streams(void)
{
    int first, second, lines = 0;
    rewind(stream);
    CHECK(chdir("/tmp") == 0 && mkdir("folder", 0700) == 0);
    together(print);
    rewind(stream);
    while (fscanf(stream, "%d is %d\n", &first, &second) == 2 && first == second)
        lines++;
    CHECK(lines == 2 * THREADS * LINES);
    // No number was drawn twice.
    srandom(1);
    for (int count = 0; count < THREADS * LINES; count++)
        drawn -= (unsigned)random();
    CHECK(drawn == 0);
}

// The libc for threads has its own strtol.
static void numbers(void)
{
    char text[32], *end;
    CHECK(strtol(" -0x1fz", &end, 0) == -31 && *end == 'z' && strtoul("x", &end, 10) == 0 && *end == 'x');
    CHECK(strtol(BEYOND_LONG, NULL, 10) == LONG_MAX && errno == ERANGE && strtol("-9" BEYOND_LONG, NULL, 10) == LONG_MIN);
    CHECK(strtoul(BEYOND_UNSIGNED_LONG, NULL, 10) == ULONG_MAX && strtoll("-9223372036854775808", NULL, 10) == LLONG_MIN);
    CHECK(snprintf(text, sizeof text, "%.2Lf", strtold("1.25", NULL)) == 4 && strcmp(text, "1.25") == 0);
}

int main(void)
{
    // From before there were threads.
    CHECK((stream = tmpfile()) != NULL);
    heap();
    streams();
    numbers();
    puts("passed");
    return 0;
}
