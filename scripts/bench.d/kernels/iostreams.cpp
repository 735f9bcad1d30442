// Writes words, integers and doubles to a string stream, and reads them back.
#include <iomanip>
#include <sstream>
#include <string>

#include "kernel.h"

constexpr int LINES = 1000;

int main(int argc, char **argv) {
    int rounds = repetitions(argc, argv, 140);
    start_timer();
    uint64_t checksum = 0;
    for (int round = 0; round < rounds; round++) {
        std::stringstream stream;
        stream << std::fixed << std::setprecision(4);
        for (int i = 0; i < LINES; i++) {
            uint32_t id = random_u32();
            stream << "sample " << std::setw(10) << id << ' ' << random_unit() * 100 << '\n';
        }
        for (int i = 0; i < LINES; i++) {
            std::string word;
            uint32_t id;
            double value;
            require(bool(stream >> word >> id >> value), "cannot read a line back");
            checksum = mix(checksum, word.size() + uint64_t(id) + uint64_t(value * 65536));
        }
    }
    return report(checksum);
}
