// Loads the state for the capacity benchmark. A value of one element is pushed. Larger ones are appended,
// which goes straight to the primary, so that no node caches them.
//
// usage: capacity PREFIX FIRST COUNT ELEMENTS BYTES WRITERS
#include <faasm.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { MAX_WRITERS = 512 };

struct load {
    char prefix[16];
    // The numbers of the keys.
    long first, end, step;
    // Each value gets this many elements of this size.
    long elements, bytes;
};

static int push_value(const char *key, const char *bytes, size_t len)
{
    const int error = set_state(key, bytes, len);
    return error != 0 ? error : push_state(key);
}

static int write_values(void)
{
    struct load load;
    size_t len;
    const uint8_t *input = read_call_input(&len);
    if (len != sizeof load)
        return 2;
    memcpy(&load, input, sizeof load);
    char *element = malloc(load.bytes);
    if (element == NULL)
        return 1;
    // A rebuild does not transfer chunks of zeros.
    memset(element, 'x', load.bytes);
    for (long number = load.first; number < load.end; number += load.step) {
        char key[32];
        snprintf(key, sizeof key, "%s%011ld", load.prefix, number);
        for (long i = 0; i < load.elements; ++i) {
            const int error =
                load.elements == 1 ? push_value(key, element, load.bytes) : append_state(key, element, load.bytes);
            if (error != 0)
                return -error;
        }
    }
    return 0;
}

int main(int argc, char **argv)
{
    const int writers = argc == 7 ? atoi(argv[6]) : 0;
    if (writers < 1 || writers > MAX_WRITERS)
        return 2;
    struct load load = {.first = atol(argv[2]), .step = writers, .elements = atol(argv[4]), .bytes = atol(argv[5])};
    load.end = load.first + atol(argv[3]);
    snprintf(load.prefix, sizeof load.prefix, "%s", argv[1]);
    int calls[MAX_WRITERS];
    for (int i = 0; i < writers; ++i, ++load.first)
        calls[i] = chain_call_ptr(write_values, &load, sizeof load);
    for (int i = 0; i < writers; ++i) {
        const int result = calls[i] < 0 ? calls[i] : await_call(calls[i]);
        if (result != 0) {
            printf("a writer failed with code %d\n", result);
            return 1;
        }
    }
    return 0;
}
