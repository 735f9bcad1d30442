// A merge sort on all the threads that the function may use: each half of the numbers gets half of the threads,
// and so does each half of a merge.
//
//   faasm-c++ examples/threads/sort.cpp -o sort.wasm
//
// usage: sort [COUNT [THREADS]]      so many random numbers (4000000)
//
// The result is compared with that of std::sort on one thread. The exit code is 1 if it differs.
#include <algorithm>
#include <chrono>
#include <cstdio>
#include <cstdlib>
#include <random>
#include <thread>
#include <vector>

namespace {

using Number = unsigned;

// Fewer numbers than these are not worth a thread.
constexpr std::ptrdiff_t least = 4096;

struct Run {
    Number *begin, *end;
    std::ptrdiff_t size() const { return end - begin; }
};

// Cuts the longer run in its middle, and the other at the same value: the two sides merge on their own.
void merge(Run one, Run other, Number *into, int threads)
{
    if (one.size() < other.size())
        std::swap(one, other);
    if (threads < 2 || one.size() < least) {
        std::merge(one.begin, one.end, other.begin, other.end, into);
        return;
    }
    Number *cut = one.begin + one.size() / 2;
    Number *other_cut = std::lower_bound(other.begin, other.end, *cut);
    std::thread lower(merge, Run{one.begin, cut}, Run{other.begin, other_cut}, into, threads / 2);
    merge({cut, one.end}, {other_cut, other.end}, into + (cut - one.begin) + (other_cut - other.begin),
          threads - threads / 2);
    lower.join();
}

// `room` has space for as many numbers.
void sort(Run run, Number *room, int threads)
{
    if (threads < 2 || run.size() < least) {
        std::sort(run.begin, run.end);
        return;
    }
    const std::ptrdiff_t first = run.size() / threads * (threads / 2);
    std::thread lower(sort, Run{run.begin, run.begin + first}, room, threads / 2);
    sort({run.begin + first, run.end}, room + first, threads - threads / 2);
    lower.join();
    merge({run.begin, run.begin + first}, {run.begin + first, run.end}, room, threads);
    std::copy(room, room + run.size(), run.begin);
}

template <typename Work> double seconds_of(Work work)
{
    const auto begun = std::chrono::steady_clock::now();
    work();
    return std::chrono::duration<double>(std::chrono::steady_clock::now() - begun).count();
}

} // namespace

int main(int argc, char **argv)
{
    const int count = argc > 1 ? std::atoi(argv[1]) : 4000000;
    const int threads = argc > 2 ? std::atoi(argv[2]) : int(std::thread::hardware_concurrency());
    if (count < 1 || count > 50000000 || threads < 1 || threads > 256) {
        std::fputs("usage: sort [COUNT [THREADS]], with up to 50000000 numbers and 256 threads\n", stderr);
        return 2;
    }
    std::vector<Number> numbers(count), room(count);
    std::generate(numbers.begin(), numbers.end(), std::mt19937(1));
    std::vector<Number> expected = numbers;

    const double alone = seconds_of([&] { std::sort(expected.begin(), expected.end()); });
    const double together =
        seconds_of([&] { sort({numbers.data(), numbers.data() + count}, room.data(), threads); });
    std::printf("sort: %d numbers on %d threads: %.3f s, on one %.3f s; %s\n", count, threads, together, alone,
                numbers == expected ? "the same order" : "WRONG");
    return numbers != expected;
}
