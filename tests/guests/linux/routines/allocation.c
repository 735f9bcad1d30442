// Blocks keep their contents through a mix of all allocation functions, and freed small blocks serve large ones.
// cc: -fno-builtin
// run: --memory 64MiB
#include <stdlib.h>
#include <string.h>

#include "digest.h"

enum { BLOCKS = 3000, ROUNDS = 200000, PHASE_BYTES = 36 << 20 };

static struct {
    unsigned char *memory;
    size_t size;
} blocks[BLOCKS];

static size_t count_other_bytes(const unsigned char *memory, size_t size, unsigned char expected)
{
    size_t count = 0;
    for (size_t at = 0; at < size; at++)
        count += memory[at] != expected;
    return count;
}

static size_t count_damage(void)
{
    size_t damage = 0;
    for (int round = 0; round < ROUNDS; round++) {
        const unsigned index = random_below(BLOCKS), operation = random_below(6);
        const size_t size = 1 + random_below(random_below(8) ? 100 : 1200), old_size = blocks[index].size;
        void *memory = blocks[index].memory;
        if (operation == 0) {
            memory = realloc(memory, size);
            damage += count_other_bytes(memory, size < old_size ? size : old_size, (unsigned char)index);
        } else {
            damage += count_other_bytes(memory, old_size, (unsigned char)index);
            free(memory);
            if (operation == 1)
                damage += count_other_bytes(memory = calloc(size, 1), size, 0);
            else if (operation == 2)
                damage += posix_memalign(&memory, 64, size) != 0 || (uintptr_t)memory % 64 != 0;
            else
                memory = malloc(size);
        }
        blocks[index].memory = memset(memory, (unsigned char)index, size);
        blocks[index].size = size;
    }
    return damage;
}

// The memory is too small for two of these phases at once.
static int fill_and_free(size_t size)
{
    void **list = NULL, **next;
    size_t total = 0;
    for (; total < PHASE_BYTES && (next = malloc(size)) != NULL; total += size, list = next)
        *next = list;
    for (; list != NULL; list = next) {
        next = *list;
        free(list);
    }
    return total >= PHASE_BYTES;
}

int main(void)
{
    printf("%zu damaged bytes\n", count_damage());
    const size_t sizes[] = {124, 252, PHASE_BYTES, 508, 4092};
    for (size_t index = 0; index < sizeof sizes / sizeof *sizes; index++)
        printf("blocks of %zu bytes: %s\n", sizes[index], fill_and_free(sizes[index]) ? "ok" : "out of memory");
    return 0;
}
