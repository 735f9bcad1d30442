// C++ with threads, under both sanitizers. The cases whose names begin with `correct` must cause no report.
#include <pthread.h>
#include <setjmp.h>
#include <stdlib.h>
#include <sys/mman.h>

#include <exception>
#include <string>
#include <thread>
#include <vector>

#include "cases.h"

// Calls `leave` below frames that have redzones. Those of a variable-length array are always on the real stack.
static void descend(int depth, void (*leave)())
{
    char fixed[40];
    char variable[40 + zero];
    hide(fixed);
    hide(variable);
    if (depth == 0)
        leave();
    else
        descend(depth - 1, leave);
    hide(fixed);
}

// Overwrites the stack that abandoned frames have used. Only the interceptor looks at its shadow.
__attribute__((noinline, no_sanitize_address)) static void reuse_stack()
{
    char bytes[16384];
    void *(*volatile fill)(void *, int, size_t) = memset;
    fill(bytes, 0, sizeof bytes);
}

static jmp_buf target;

static void *exit_from_depth(void *)
{
    reuse_stack();
    descend(10, [] { pthread_exit(nullptr); });
    return nullptr;
}

CASE(correct_exceptions)
{
    void (*const throwers[])() = {[] { throw 1; }, [] { result = std::stoi("the library throws"); }};
    for (auto thrower : throwers) {
        std::string outer = "used after a cleanup";
        try {
            const std::string inner = outer;
            descend(10, thrower);
        } catch (...) {
            result = static_cast<std::string *>(hide(&outer))->size();
            reuse_stack();
        }
    }
}

CASE(correct_jump)
{
    if (setjmp(target) == 0)
        descend(10, [] { longjmp(target, 1); });
    reuse_stack();
}

CASE(correct_thread_exit)
{
    for (int round = 0; round < 3; round++) {
        pthread_t thread;
        pthread_create(&thread, nullptr, exit_from_depth, nullptr);
        pthread_join(thread, nullptr);
    }
}

CASE(correct_arrays)
{
    for (int length = 1; length < 100; length++) {
        char bytes[length];
        memset(hide(bytes), 0, length);
    }
    reuse_stack();
}

CASE(correct_mappings)
{
    for (size_t size : {4096, 1 << 20, 4096, 1 << 20}) {
        void *const mapped = mmap(nullptr, size, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
        memset(mapped, 1, size);
        munmap(mapped, size);
    }
}

// This frees more than the quarantine holds.
CASE(correct_allocations)
{
#pragma omp parallel for num_threads(3)
    for (int round = 0; round < 1500; round++) {
        std::vector<std::string> texts(round % 7, std::string(round, 'x'));
        const size_t size = 100 * round + 1;
        char *const block = static_cast<char *>(hide(calloc(size, 1)));
        if (block[0] != 0 || block[size - 1] != 0)
            abort();
        block[0] = block[size - 1] = 1;
        free(block);
    }
}

CASE(stack_of_a_thread)
{
    std::thread([] {
        short values[3];
        result = static_cast<short *>(hide(values))[3];
    }).join();
}

CASE(freed_by_another_thread)
{
    int *const number = new int;
    std::thread([=] { delete number; }).join();
    *static_cast<int *>(hide(number)) = 1;
}

CASE(parallel_loop)
{
    std::vector<double> values(100);
#pragma omp parallel for num_threads(3)
    for (int index = 0; index <= 100; index++)
        values[index] = index;
}

CASE(mismatched_delete) { delete static_cast<int *>(hide(new int[4])); }

int main(int argc, char **argv) { return run_case(argc, argv); }
