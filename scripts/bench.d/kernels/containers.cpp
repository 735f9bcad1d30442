// Fills and queries the common containers of the C++ library, and sorts a vector.
#include <algorithm>
#include <map>
#include <string>
#include <unordered_map>
#include <vector>

#include "kernel.h"

int main(int argc, char **argv) {
    int rounds = repetitions(argc, argv, 20);
    start_timer();
    uint64_t checksum = 0;
    for (int round = 0; round < rounds; round++) {
        std::vector<uint32_t> values;
        std::map<uint32_t, uint32_t> ordered;
        std::unordered_map<std::string, uint32_t> counts;
        for (int i = 0; i < 20000; i++) {
            uint32_t value = random_u32();
            values.push_back(value);
            ordered[value % 8192] += value;
            counts["key" + std::to_string(value % 4096)]++;
        }
        std::sort(values.begin(), values.end());
        for (uint32_t value : values) checksum = mix(checksum, value + ordered.erase(value % 16384));
        for (const auto &[key, sum] : ordered) checksum = mix(checksum, key ^ sum);
        // A sum, because the order of iteration depends on the library.
        for (const auto &[key, count] : counts) checksum += mix(key.back(), count);
    }
    return report(checksum);
}
