// Sorts integers and 24-byte records with `qsort`.
#include "kernel.h"

enum { INTEGERS = 40000, RECORDS = 15000 };
static uint32_t integers[INTEGERS];

static struct record {
    double key, weight;
    uint64_t id;
} records[RECORDS];

static int compare_integers(const void *left, const void *right) {
    uint32_t a = *(const uint32_t *)left, b = *(const uint32_t *)right;
    return (a > b) - (a < b);
}

// A total order, because `qsort` need not be stable.
static int compare_records(const void *left, const void *right) {
    const struct record *a = left, *b = right;
    if (a->key != b->key) return a->key < b->key ? -1 : 1;
    return (a->id > b->id) - (a->id < b->id);
}

int main(int argc, char **argv) {
    int rounds = repetitions(argc, argv, 20);
    start_timer();
    uint64_t checksum = 0;
    for (int round = 0; round < rounds; round++) {
        for (int i = 0; i < INTEGERS; i++) integers[i] = random_u32();
        for (int i = 0; i < RECORDS; i++) records[i] = (struct record){random_unit(), 1, i};
        qsort(integers, INTEGERS, sizeof *integers, compare_integers);
        qsort(records, RECORDS, sizeof *records, compare_records);
        for (int i = 0; i < INTEGERS; i++) checksum = mix(checksum, integers[i]);
        for (int i = 0; i < RECORDS; i++) checksum = mix(checksum, records[i].id);
    }
    return report(checksum);
}
