// OpenMP in C++: private objects are made and destroyed as often, exceptions are caught within regions and
// tasks, and each std::thread has teams of its own.
#include <atomic>
#include <complex>
#include <numeric>
#include <stdexcept>
#include <string>
#include <thread>
#include <vector>

#include "omp_check.h"

namespace {

std::atomic<int> alive;

struct Counted {
    int value = 0;
    Counted() { alive++; }
    Counted(const Counted &other) : value(other.value) { alive++; }
    Counted &operator=(const Counted &) = default;
    ~Counted() { alive--; }
};
#pragma omp declare reduction(+ : Counted : omp_out.value += omp_in.value)
#pragma omp declare reduction(+ : std::complex<double> : omp_out += omp_in)

std::string name = "unset";
#pragma omp threadprivate(name)

void objects()
{
    Counted seed, sum;
    seed.value = 2;
#pragma omp parallel firstprivate(seed)
#pragma omp single
    {
#pragma omp task firstprivate(seed)
        CHECK(seed.value == 2);
#pragma omp task firstprivate(seed) if (0)
        CHECK(seed.value == 2);
#pragma omp taskloop firstprivate(seed) reduction(+ : sum) grainsize(3)
        for (int i = 0; i < 50; i++)
            sum.value += seed.value;
    }
    CHECK(sum.value == 100 && alive == 2);
}

void exceptions()
{
    std::vector<int> numbers(100);
    std::iota(numbers.begin(), numbers.end(), 0);
    std::atomic<int> caught{0};
    auto attempt = [&](int number) {
        try {
            if (number % 10 == 0)
                throw std::runtime_error(std::to_string(number));
        } catch (const std::exception &error) {
            caught += std::stoi(error.what());
        }
    };
#pragma omp parallel for schedule(dynamic)
    for (int number : numbers) {
        attempt(number);
#pragma omp critical
        attempt(number);
#pragma omp task
        attempt(number);
    }
    CHECK(caught == 3 * 450);
}

void sum_of_pairs()
{
    std::complex<double> sum;
#pragma omp parallel for reduction(+ : sum) num_threads(3)
    for (int i = 0; i < 100; i++)
        sum += std::complex<double>(i, 1);
    CHECK(sum == std::complex<double>(4950, 100));
}

// These have no instructions, and take locks.
void large_atomics()
{
    struct Triple {
        int a, b, c;
    };
    std::atomic<__int128> wide{1};
    std::atomic<Triple> triple{Triple{0, 0, 0}};
#pragma omp parallel for
    for (int i = 0; i < 1000; i++) {
        wide += __int128(1) << 70;
        Triple old = triple;
        while (!triple.compare_exchange_weak(old, {old.a + 1, 0, old.c - 1})) {}
    }
    __int128 expected = (__int128(1000) << 70) + 1;
    CHECK(wide.compare_exchange_strong(expected, 5) && wide.exchange(6) == 5 && wide == 6);
    CHECK(triple.exchange({}).c == -1000);
}

} // namespace

int main()
{
    omp_set_num_threads(4);
    objects();
    CHECK(alive == 0);
    exceptions();
    large_atomics();
    name = "a name that is too long to lie within the string";
#pragma omp parallel copyin(name)
    CHECK(name.size() > 20);
    std::thread other(sum_of_pairs);
    sum_of_pairs();
    other.join();
    puts("objects: done");
}
