// Faults whose place is hard to find, and correct code that resembles a fault.
#include <cstdarg>
#include <cstdio>
#include <cstring>
#include <vector>

static int **volatile missing;

// Like many wrappers of open, it reads an argument that may be absent.
static int flags_and_mode(int flags, ...)
{
    va_list arguments;
    va_start(arguments, flags);
    const volatile int mode = va_arg(arguments, int);
    va_end(arguments);
    return flags != 0 ? mode : 0;
}

static int fill_stack()
{
    volatile char bytes[1000000];
    bytes[0] = 0;
    return bytes[0];
}

int main(int argc, char **argv)
{
    if (std::strcmp(argv[1], "throw") == 0)
        return std::vector<int>(3).at(5); // throw
    if (std::strcmp(argv[1], "correct") == 0)
        return flags_and_mode(0) + flags_and_mode(1, 7) + fill_stack();
    try {
        std::puts("reading");
    } catch (...) {
        return 1;
    }
    int sum = 0;
    for (int round = 0; round < argc; round++)
        sum += **missing; // chain
    return sum;
}
