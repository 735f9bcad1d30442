// A buffer that doubles reaches half of the memory, and then most of it, while other blocks are allocated too.
// cc: -fno-builtin
// run: --memory 1GiB
#include <stdio.h>
#include <stdlib.h>

int main(void)
{
    char *buffer = NULL;
    for (int bits = 0; bits <= 29; bits++) {
        if ((buffer = realloc(buffer, (size_t)1 << bits)) == NULL || malloc(3000) == NULL)
            return printf("out of memory at 2^%d bytes\n", bits);
        buffer[((size_t)1 << bits) - 1] = (char)bits;
    }
    if ((buffer = realloc(buffer, 900 << 20)) == NULL)
        return printf("out of memory at 900 MiB\n");
    for (int bits = 0; bits <= 29; bits++)
        printf("%d\n", buffer[((size_t)1 << bits) - 1]);
    free(buffer);
    buffer = malloc(900 << 20);
    printf("reused: %d\n", buffer != NULL);
    return 0;
}
