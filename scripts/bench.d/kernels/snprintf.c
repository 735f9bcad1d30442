// Formats integers, strings and doubles. The checksum covers every character.
#include "kernel.h"

int main(int argc, char **argv) {
    int rounds = repetitions(argc, argv, 120000);
    start_timer();
    uint64_t checksum = 0;
    for (int round = 0; round < rounds; round++) {
        double x = random_unit() * 1000;
        char text[128];
        int length = snprintf(text, sizeof text, "%s %d %.6f %.17g %e", "step", round, x, x / 7, x * 1e-12);
        require(length > 0 && length < (int)sizeof text, "snprintf failed");
        for (int i = 0; i < length; i++) checksum = mix(checksum, text[i]);
    }
    return report(checksum);
}
