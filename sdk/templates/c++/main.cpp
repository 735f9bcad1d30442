// Each call runs main in a fresh instance. $(faasm sdk)/include/faasm.h documents the API.
#include <faasm.h>

#include <cstdio>
#include <string>

int main()
{
    size_t len;
    const uint8_t *bytes = read_call_input(&len);
    if (bytes == nullptr)
        return 1;
    // Standard output goes to the call's log.
    std::printf("%zu bytes of input\n", len);

    const std::string input(bytes, bytes + len);
    const std::string name = input.substr(0, input.find_first_of("\r\n"));
    const std::string greeting = "Hello, " + (name.empty() ? "world" : name) + "!\n";
    return write_call_output(greeting.data(), greeting.size()) < 0;
}
