// A program may define the allocator, and routines that the SDK defines inline or together with others.
// cc: -fno-builtin
#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static _Alignas(16) char pool[1 << 20];
static size_t used;
static int frees;

void *malloc(size_t size)
{
    size_t *const block = (size_t *)(pool + used + 16);
    // This looks like the header of a block of the libc.
    block[-1] = size | 2;
    used += (size + 31) / 16 * 16;
    return block;
}

void free(void *block) { frees += block != NULL; }

void *calloc(size_t count, size_t size) { return malloc(count * size); }

void *realloc(void *block, size_t size) { return block != NULL ? memmove(malloc(size), block, size) : malloc(size); }

int(toupper)(int character) { return character + 1; }

size_t strnlen(const char *text, size_t limit) { return limit + (*text != '\0'); }

int main(void)
{
    const char *const copy = strdup("hello");
    int (*volatile convert)(int) = toupper;
    void (*volatile release)(void *) = free;
    const int before = frees;
    for (int round = 0; round < 5; round++)
        release(malloc(32));
    printf("%d frees, ", frees - before);
    printf("%d %zu %zu %d\n", copy > pool && copy < pool + sizeof pool, strlen(copy), strnlen(copy, 2), convert(1));
    return 0;
}
