// Inserts and looks up keys in a hash table with linear probing.
#include <string.h>

#include "kernel.h"

enum { BITS = 16, SLOTS = 1 << BITS, KEYS = SLOTS * 3 / 4 };

// Key 0 marks an empty slot.
static struct slot {
    uint32_t key, count;
} table[SLOTS];

static struct slot *find(uint32_t key) {
    uint32_t index = (key ^ key >> 15) * 0x85ebca6bu >> (32 - BITS);
    while (table[index].key != 0 && table[index].key != key) index = (index + 1) % SLOTS;
    return &table[index];
}

static uint32_t random_key(void) { return (1 + random_u32() % (2 * KEYS)) * 0x2c1b3c6du; }

int main(int argc, char **argv) {
    int rounds = repetitions(argc, argv, 60);
    start_timer();
    uint64_t checksum = 0;
    for (int round = 0; round < rounds; round++) {
        memset(table, 0, sizeof table);
        for (int i = 0; i < KEYS; i++) {
            uint32_t key = random_key();
            struct slot *slot = find(key);
            slot->key = key;
            slot->count++;
        }
        for (int i = 0; i < 2 * KEYS; i++) checksum = mix(checksum, find(random_key())->count);
    }
    return report(checksum);
}
