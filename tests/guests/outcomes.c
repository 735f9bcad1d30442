// `outcomes NAME COUNT INPUT [COUNT INPUT]...` chains COUNT calls of NAME with each INPUT, one at a
// time, and returns 0. Without arguments it acts on its input: `trap` traps, `hang` sleeps for a
// minute, and a number is printed and returned.
#include <faasm.h>

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static int child(void)
{
    const char *input = (const char *)read_call_input(NULL);
    if (input == NULL)
        return 0;
    if (strcmp(input, "trap") == 0)
        __builtin_trap();
    if (strcmp(input, "hang") == 0)
        sleep(60);
    printf("returning %d\n", atoi(input));
    return atoi(input);
}

int main(int argc, char **argv)
{
    if (argc < 2)
        return child();
    for (int at = 2; at + 1 < argc; at += 2)
        for (int left = atoi(argv[at]); left > 0; --left)
            await_call(chain_call(argv[1], argv[at + 1], strlen(argv[at + 1])));
    return 0;
}
