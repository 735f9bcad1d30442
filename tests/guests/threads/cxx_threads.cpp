// What C++ has for threads. With the argument `throw`, an exception leaves a thread.
#include <atomic>
#include <barrier>
#include <condition_variable>
#include <future>
#include <latch>
#include <mutex>
#include <semaphore>
#include <shared_mutex>
#include <stdexcept>
#include <string>
#include <thread>
#include <unistd.h>
#include <vector>

#include "pthread_check.h"

using namespace std::chrono_literals;

template <class Function> static void in_threads(Function function)
{
    std::vector<std::jthread> threads;
    for (int number = 0; number < THREADS; number++)
        threads.emplace_back(function, number);
}

static std::atomic<int> made, destroyed;

struct Counted {
    int place = made++;
    Counted() { std::this_thread::yield(); }
    ~Counted() { destroyed++; }
};

// The first thread's objects end before the static ones.
static struct Last {
    ~Last() { puts(made == destroyed ? "passed" : "an object was not destroyed"); }
} last;

static void objects()
{
    std::once_flag flag;
    int calls = 0;
    const auto shared = std::make_shared<int>(1);
    const auto own = []() -> int {
        thread_local Counted one;
        return one.place;
    };
    in_threads([&](int) {
        static Counted for_all;
        CHECK(own() == own());
        std::call_once(flag, [&] { calls++; });
        for (int round = 0; round < 20000; round++)
            CHECK(*std::shared_ptr<int>(shared) == 1);
    });
    CHECK(made == THREADS + 1 && destroyed == THREADS && calls == 1 && shared.use_count() == 1);
    own();
}

static void exceptions()
{
    // Each thread has the one that it handles.
    in_threads([](int number) {
        for (int round = 0; round < 50; round++) {
            try {
                try {
                    throw std::runtime_error(std::to_string(number));
                } catch (...) {
                    std::this_thread::yield();
                    CHECK(std::uncaught_exceptions() == 0);
                    throw;
                }
            } catch (const std::runtime_error &error) {
                CHECK(std::stoi(error.what()) == number);
            }
        }
    });
    auto fails = std::async(std::launch::async, [] { return std::vector<int>().at(1); });
    try {
        (void)fails.get();
        CHECK(false);
    } catch (const std::out_of_range &) {
    }
}

static void futures()
{
    std::promise<int> promise;
    auto future = promise.get_future();
    CHECK(future.wait_for(2ms) == std::future_status::timeout);
    std::thread([&] { promise.set_value_at_thread_exit(3); }).detach();
    CHECK(future.get() == 3);
    CHECK(std::async([] { return std::this_thread::get_id(); }).get() != std::this_thread::get_id());

    std::mutex mutex;
    std::condition_variable_any never;
    std::jthread stopped([&](std::stop_token token) {
        std::unique_lock lock(mutex);
        CHECK(!never.wait(lock, token, [] { return false; }));
    });
    std::this_thread::sleep_for(1ms);
}

static void meetings()
{
    int phases = 0, guarded = 0, written = 0;
    std::latch ready(THREADS);
    std::barrier step(THREADS, [&]() noexcept { phases++; });
    std::binary_semaphore one(1);
    std::shared_mutex shared;
    std::atomic<int> turn{0};
    std::atomic<long long> wide{0};
    in_threads([&](int number) {
        ready.arrive_and_wait();
        for (int round = 0; round < 100; round++) {
            step.arrive_and_wait();
            CHECK(phases == round + 1);
            one.acquire();
            guarded++;
            one.release();
            {
                std::unique_lock writes(shared);
                written++;
            }
            {
                std::shared_lock reads(shared);
                const int before = written;
                std::this_thread::yield();
                CHECK(written == before);
            }
            for (int seen; (seen = turn) % THREADS != number;)
                turn.wait(seen);
            turn++;
            turn.notify_all();
        }
        if (++wide == THREADS)
            wide.notify_all();
        for (long long seen; (seen = wide) != THREADS;)
            wide.wait(seen);
    });
    CHECK(guarded == THREADS * 100 && written == guarded && turn == guarded);
    one.acquire();
    CHECK(!one.try_acquire_for(2ms));
}

int main(int argc, char **)
{
    if (argc > 1)
        std::thread([] { throw std::runtime_error("out of a thread"); }).join();
    CHECK(std::thread::hardware_concurrency() == static_cast<unsigned>(sysconf(_SC_NPROCESSORS_ONLN)));
    objects();
    exceptions();
    futures();
    meetings();
}
