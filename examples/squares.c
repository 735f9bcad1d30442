// examples/squares.c
#include <faasm.h>
#include <stdio.h>

// Runs in its own sandbox, on any node. Calls on the same node share the array's memory.
static int square(void)
{
    int *i = (int *)read_call_input(NULL);
    int *squares = (int *)get_state("squares", NULL, 0);
    if (i == NULL || squares == NULL)
        return 1;
    squares[*i] = *i * *i;
    return push_state_offset("squares", *i * sizeof(int), sizeof(int)) < 0; // Now it is durable.
}

int main(void)
{
    uint64_t size = 8 * sizeof(int);
    int *squares = (int *)get_state("squares", &size, FAASM_STATE_CREATE);
    int calls[8], failed = squares == NULL;
    for (int i = 0; i < 8; i++)
        calls[i] = chain_call_ptr(square, &i, sizeof i);
    for (int i = 0; i < 8; i++)
        failed |= await_call(calls[i]);
    if (failed || pull_state("squares") < 0) // Fetch what other nodes have pushed.
        return 1;
    for (int i = 0; i < 8; i++)
        printf("%d%c", squares[i], i < 7 ? ' ' : '\n');
}
