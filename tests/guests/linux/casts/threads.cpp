// Calls through another type in C++: thread callbacks, exceptions, longjmp and mangled names.
// cc: -pthread -w
#include <csetjmp>
#include <cstdio>
#include <pthread.h>
#include <stdexcept>

using Start = void *(*)(void *);
using Destructor = void (*)(void *);

static pthread_key_t key;
static std::jmp_buf target;

static void *without_parameter() { return const_cast<char *>("result"); }
static void without_result(const char *text) { std::puts(text); }
static void set_key() { pthread_setspecific(key, "destructor"); }
static int initialize(int) { return std::puts("once"); }
static void fail(int code) { throw std::runtime_error(code == 3 ? "thrown" : "wrong argument"); }
static void jump() { std::longjmp(target, 1); }

static __attribute__((noinline)) long long twice(long long n) { return 2 * n; }
namespace {
__attribute__((noinline)) long long thrice(long long n) { return 3 * n; }
}

static void *run(Start start)
{
    pthread_t thread;
    void *result = nullptr;
    if (pthread_create(&thread, nullptr, start, const_cast<char *>("argument")) != 0 ||
        pthread_join(thread, &result) != 0)
        std::puts("failed to run a thread");
    return result;
}

static __attribute__((noinline)) void leave_by_longjmp()
{
    int (*volatile pointer)(int) = reinterpret_cast<int (*)(int)>(jump);
    if (setjmp(target) == 0)
        pointer(1);
    else
        std::puts("jumped");
}

int main()
{
    std::puts(static_cast<char *>(run(reinterpret_cast<Start>(without_parameter))));
    run(reinterpret_cast<Start>(without_result));
    pthread_key_create(&key, reinterpret_cast<Destructor>(std::puts));
    run(reinterpret_cast<Start>(set_key));
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, reinterpret_cast<void (*)()>(initialize));

    int (*volatile pointer)(int, int) = reinterpret_cast<int (*)(int, int)>(fail);
    try {
        pointer(3, 4);
    } catch (const std::exception &error) {
        std::puts(error.what());
    }
    leave_by_longjmp();

    // The compiler sees these callees, so the calls are direct.
    std::printf("%d\n", reinterpret_cast<int (*)(int)>(twice)(4));
    std::printf("%d\n", reinterpret_cast<int (*)(int)>(thrice)(4));
}
