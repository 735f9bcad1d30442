// The parts of the C++ library that depend on the width of `long`.
#include <algorithm>
#include <atomic>
#include <bitset>
#include <chrono>
#include <cstdint>
#include <iostream>
#include <limits>
#include <sstream>
#include <stdexcept>
#include <string>
#include <thread>
#include <vector>

static const char *overload(long) { return "long"; }
[[maybe_unused]] static const char *overload(long long) { return "long long"; }

int main()
{
    // These compile only if the types are the same.
    std::cout << overload(std::int64_t{1}) << ' ' << std::max(std::int64_t{1}, 5000000000L) << ' '
              << std::min(std::uint64_t{7}, std::string("text").size()) << '\n';
    std::cout << std::max(std::chrono::milliseconds(5).count(), 1L) << ' ' << overload(std::streamoff{1}) << '\n';
    std::cout << std::numeric_limits<long>::digits << ' ' << std::string::npos << ' '
              << std::stol("-5000000000") << ' ' << std::to_string(1UL << 63) << ' '
              << std::bitset<64>(~0ULL).to_ulong() << '\n';
    long step = 0;
    std::istringstream("5000000000") >> step;
    std::cout << step << '\n';
    try {
        std::cout << std::stol("9223372036854775808") << '\n';
    } catch (const std::out_of_range &) {
        std::cout << "out of range\n";
    }

    std::atomic<long> sum{0};
    std::vector<std::thread> threads;
    for (long i = 1; i <= 4; i++)
        threads.emplace_back([&sum, i] { sum += i << 33; });
    for (std::thread &thread : threads)
        thread.join();
    std::cout << sum << '\n';
}
