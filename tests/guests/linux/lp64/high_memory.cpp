// Addresses above 2 GiB work, and a request that cannot fit into 4 GiB fails.
// run: --memory 4GiB
#include <cerrno>
#include <csetjmp>
#include <cstdint>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <fcntl.h>
#include <new>
#include <stdexcept>
#include <string>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <thread>
#include <unistd.h>

constexpr size_t GIB = size_t{1} << 30;
// The low half of this size is small. Linux would grant the size that is too large here.
#ifdef __wasm__
static volatile size_t too_large = 4 * GIB + 16;
#else
static volatile size_t too_large = (size_t{1} << 60) + 16;
#endif

static void *volatile kept;

// Everything that is allocated afterwards is above 2 GiB.
static void fill_low_addresses()
{
    char *const array = static_cast<char *>(kept = std::malloc(2 * GIB + GIB / 2));
    const size_t last = 2 * GIB + GIB / 2 - 1;
    array[0] = 1, array[last] = 2;
    std::printf("%d %td\n", array[0] + array[last], &array[last] - array);
}

static void use_the_host(char *buffer)
{
    std::strcpy(buffer, "high");
    const int file = open(buffer, O_RDWR | O_CREAT, 0600);
    iovec *const parts = new (buffer + 64) iovec[2]{{buffer, 4}, {buffer + 1, 2}};
    std::printf("%zd", writev(file, parts, 2));
    std::printf(" %zd %s", pread(file, buffer + 16, 8, 1), buffer + 16);
    struct stat *const status = new (buffer + 128) struct stat;
    std::printf(" %d", fstat(file, status));
    std::printf(" %ld\n", status->st_size);
    const char *const mapped = static_cast<char *>(mmap(nullptr, 6, PROT_READ, MAP_PRIVATE, file, 0));
    std::printf("%.6s\n", mapped);
    int *const pair = reinterpret_cast<int *>(buffer + 512);
    std::printf("%d", socketpair(AF_UNIX, SOCK_STREAM, 0, pair));
    std::printf(" %zd", send(pair[0], buffer, 5, 0));
    std::printf(" %zd %s\n", recv(pair[1], buffer + 32, 5, 0), buffer + 32);
}

// The thread's stack and its exception are allocated above 2 GiB too.
static void use_a_thread()
{
    std::thread([] {
        try {
            throw std::runtime_error(std::string(1 << 20, 'x'));
        } catch (const std::exception &error) {
            std::printf("%zu\n", std::strlen(error.what()));
        }
        std::jmp_buf target;
        if (setjmp(target) == 0)
            std::longjmp(target, 1);
        std::puts("jumped");
    }).join();
}

static void request_too_much(char *buffer)
{
    errno = 0;
    std::printf("%d", (kept = std::malloc(too_large)) == nullptr);
    std::printf(" %d", errno == ENOMEM);
    std::printf(" %d", (kept = std::calloc(too_large / 16, 16)) == nullptr);
    std::printf(" %d", (kept = std::aligned_alloc(16, too_large)) == nullptr);
    std::printf(" %d", mmap(nullptr, too_large, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0) == MAP_FAILED);
    std::printf(" %d\n", (kept = std::realloc(buffer, too_large)) == nullptr);
    try {
        kept = new char[too_large];
    } catch (const std::bad_alloc &) {
        std::puts("bad_alloc");
    }
}

int main()
{
    fill_low_addresses();
    char *const buffer = static_cast<char *>(std::calloc(1, 1 << 20));
    std::printf("%d\n", reinterpret_cast<intptr_t>(buffer) > static_cast<intptr_t>(2 * GIB));
    use_the_host(buffer);
    use_a_thread();
    request_too_much(buffer);
}
