// Each call runs main in a fresh instance. $(faasm sdk)/include/faasm.h documents the API.
#define _GNU_SOURCE
#include <faasm.h>

#include <stdio.h>
#include <string.h>

int main(void)
{
    size_t len;
    char *name = (char *)read_call_input(&len);
    if (name == NULL)
        return 1;
    // Standard output goes to the call's log.
    printf("%zu bytes of input\n", len);

    name[strcspn(name, "\r\n")] = '\0';
    char *greeting;
    int size = asprintf(&greeting, "Hello, %s!\n", *name ? name : "world");
    return size < 0 || write_call_output(greeting, (size_t)size) < 0;
}
