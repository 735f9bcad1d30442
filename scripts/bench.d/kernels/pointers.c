// Follows a linked list whose nodes are in random order.
#include "kernel.h"

enum { NODES = 1 << 15 };

// The alignment gives a node the same size with 32-bit and 64-bit pointers.
static struct node {
    _Alignas(16) struct node *next;
    uint32_t value;
} nodes[NODES];

int main(int argc, char **argv) {
    int steps = repetitions(argc, argv, 20000000);
    for (int i = 0; i < NODES; i++) nodes[i] = (struct node){&nodes[i], random_u32()};
    // Sattolo's algorithm produces a single cycle through all nodes.
    for (int i = NODES - 1; i > 0; i--) {
        struct node *other = &nodes[random_u32() % i], *next = other->next;
        other->next = nodes[i].next;
        nodes[i].next = next;
    }
    start_timer();
    uint64_t checksum = 0;
    const struct node *node = nodes;
    for (int step = 0; step < steps; step++, node = node->next) checksum = mix(checksum, node->value);
    return report(checksum);
}
