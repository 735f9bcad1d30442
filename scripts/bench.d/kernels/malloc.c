// Allocates, resizes and frees blocks in random order. Most blocks are small.
#include "kernel.h"

enum { BLOCKS = 4096 };
static uint32_t *blocks[BLOCKS];

int main(int argc, char **argv) {
    int rounds = repetitions(argc, argv, 4000000);
    start_timer();
    uint64_t checksum = 0;
    for (int round = 0; round < rounds; round++) {
        uint32_t **block = &blocks[random_u32() % BLOCKS];
        size_t size = 8 + random_u32() % (round % 32 == 0 ? 8192 : 200);
        if (*block && round % 8 == 1) {
            *block = realloc(*block, size);
            require(*block != NULL, "out of memory");
            continue;
        }
        if (*block) checksum = mix(checksum, **block);
        free(*block);
        *block = allocate(size);
        **block = round;
    }
    for (int i = 0; i < BLOCKS; i++) free(blocks[i]);
    return report(checksum);
}
