// The smallest useful endpoint.
#include <faasm.h>

int main(void)
{
    static const char greeting[] = "Hello, world!\n";
    return faasm_response_send(200, "text/plain", greeting, sizeof greeting - 1) < 0;
}
