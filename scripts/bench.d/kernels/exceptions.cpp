// Throws exceptions through several frames with destructors. One call in four throws.
#include <stdexcept>

#include "kernel.h"

static uint64_t checksum;

struct Guard {
    uint32_t value;
    ~Guard() { checksum = mix(checksum, value); }
};

[[gnu::noinline]] static uint32_t descend(int depth, uint32_t value) {
    Guard guard{value};
    if (depth > 0) return descend(depth - 1, value + 1) + 1;
    if (value % 4 == 0) throw std::out_of_range("the value is a multiple of four");
    return value;
}

int main(int argc, char **argv) {
    int rounds = repetitions(argc, argv, 80000);
    start_timer();
    for (int round = 0; round < rounds; round++) {
        try {
            uint32_t result = descend(4, random_u32());
            checksum = mix(checksum, result);
        } catch (const std::exception &error) {
            checksum = mix(checksum, error.what()[round % 8]);
        }
    }
    return report(checksum);
}
