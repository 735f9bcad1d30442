// The function that the client's tests call. It performs the steps in its arguments, and echoes its input.
#include <faasm.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static void wait_for_value(const char *key) {
    while (state_size(key) < 0) usleep(50000);
}

int main(int argc, char **argv) {
    size_t length;
    uint8_t *input = read_call_input(&length);
    // Each step is a word, followed by its argument.
    for (int i = 1; i + 1 < argc; i += 2) {
        const char *step = argv[i], *argument = argv[i + 1];
        if (strcmp(step, "print") == 0) {
            fputs(argument, stdout);
            fflush(stdout);
        } else if (strcmp(step, "mark") == 0) {
            if (append_state(argument, "x", 1) != 0) return 100;
        } else if (strcmp(step, "await") == 0) {
            wait_for_value(argument);
        } else if (strcmp(step, "sleep") == 0) {
            usleep(atoi(argument) * 1000);
        } else if (strcmp(step, "lock") == 0) {
            if (lock_state_global_write(argument) != 0) return 101;
        } else if (strcmp(step, "env") == 0) {
            input = (uint8_t *)getenv(argument);
            length = strlen((char *)input);
        } else if (strcmp(step, "trap") == 0) {
            __builtin_trap();
        } else if (strcmp(step, "return") == 0) {
            write_call_output(input, length);
            return atoi(argument);
        }
    }
    write_call_output(input, length);
    return 0;
}
