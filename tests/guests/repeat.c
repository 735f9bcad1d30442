// Arguments: COUNT [FUNCTION]. Calls and awaits the function that many times, or else appends as often
// to a value.
#include <faasm.h>
#include <stdlib.h>

int main(int argc, char **argv) {
    for (int remaining = atoi(argv[1]); remaining > 0; remaining--) {
        if (argc > 2 ? await_call(chain_call(argv[2], "", 0)) : append_state("log", "entry", 5)) return 1;
    }
    return 0;
}
