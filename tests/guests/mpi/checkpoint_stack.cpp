// Calls MPI where a stack is hardest to save: in destructors while an exception propagates, in handlers, in recursion,
// behind virtual calls, qsort and setjmp, and with live vectors. Prints a hash of all results.
#include <csetjmp>
#include <stdexcept>
#include <sys/mman.h>
#include <unistd.h>

#include "check.h"

typedef double Pair __attribute__((vector_size(16)));

static unsigned trace;
static jmp_buf target;
static auto *volatile allreduce = MPI_Allreduce;

static int sum(int own)
{
    int total;
    allreduce(&own, &total, 1, MPI_INT, MPI_SUM, MPI_COMM_WORLD);
    trace = trace * 31 + total;
    return total;
}

struct Guard {
    int value;
    ~Guard() { sum(value); }
};

struct Shape {
    virtual int area(int side) { return sum(side) * side; }
};

struct Invalid : Shape {
    int area(int side) override
    {
        Guard guard{side};
        throw std::runtime_error("invalid");
    }
};

__attribute__((noinline)) static int descend(int depth, Shape &shape)
{
    Guard guard{depth};
    return depth > 0 ? depth + descend(depth - 1, shape) * 3 % 1001 : shape.area(7);
}

__attribute__((noinline)) static void jump(int value) { longjmp(target, sum(value)); }

__attribute__((noinline)) static int catch_jump()
{
    if (setjmp(target) == 0)
        jump(3);
    return sum(5);
}

static int compare(const void *left, const void *right) { return sum(*(const int *)left - *(const int *)right); }

int main(int argc, char **argv)
{
    const size_t size = 1 << 20;
    const pid_t pid = getpid();
    auto *mapped = (unsigned *)mmap(nullptr, size, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    MPI_Init(&argc, &argv);
    Shape square;
    Invalid invalid;
    Pair pair = {(double)argc, 2.5};
    for (int round = 0; round < 30; round++) {
        try {
            try {
                sum(descend(round % 3 + 2, round % 2 ? invalid : square));
            } catch (std::logic_error &) {
                sum(-1);
            } catch (...) {
                sum(2);
                throw;
            }
        } catch (std::exception &error) {
            sum(error.what()[0]);
        }
        int numbers[] = {3, round, 1};
        qsort(numbers, 3, sizeof(int), compare);
        pair = pair * 0.75 + (double)catch_jump();
        *mapped += trace + numbers[1];
        printf("%u %.17g %.17g\n", *mapped, pair[0], pair[1]);
    }
    CHECK(munmap(mapped, size) == 0 && getpid() == pid);
    MPI_Finalize();
}
