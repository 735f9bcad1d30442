// Copies, moves, fills and compares up to 64 bytes, with sizes that are unknown at compile time.
#include <string.h>

#include "kernel.h"

enum { SIZE = 8192, MAX_LENGTH = 64, OPERATIONS = 512 };
static unsigned char source[SIZE + MAX_LENGTH], target[SIZE + MAX_LENGTH + 1];

static struct operation {
    uint32_t from, to, length;
} operations[OPERATIONS];

int main(int argc, char **argv) {
    int rounds = repetitions(argc, argv, 12000);
    for (size_t i = 0; i < sizeof source; i++) source[i] = random_u32();
    for (int i = 0; i < OPERATIONS; i++) {
        operations[i].from = random_u32() % SIZE;
        operations[i].to = random_u32() % SIZE;
        operations[i].length = 1 + random_u32() % MAX_LENGTH;
    }
    start_timer();
    uint64_t checksum = 0;
    for (int round = 0; round < rounds; round++) {
        for (int i = 0; i < OPERATIONS; i++) {
            struct operation operation = operations[i];
            unsigned char *from = source + operation.from, *to = target + operation.to;
            memcpy(to, from, operation.length);
            if (i % 4 == 1) memmove(to + 1, to, operation.length);
            if (i % 4 == 2) memset(target + operation.from, round, operation.length);
            if (i % 4 == 3) checksum += memcmp(to, target + operation.from, operation.length) < 0;
        }
        checksum = mix(checksum, target[round % SIZE]);
    }
    for (size_t i = 0; i < sizeof target; i++) checksum = mix(checksum, target[i]);
    return report(checksum);
}
