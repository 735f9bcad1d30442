// The function side of the soak load. The first argument selects what a call does, and the second
// one is a number that selects a key or a file.
#include <faasm.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#define MIB (1 << 20)
#define CHILDREN 100

static int fail(const char *what, int error)
{
    fprintf(stderr, "%s: error %d\n", what, error);
    return 1;
}

static int echo(void)
{
    size_t len;
    const uint8_t *input = read_call_input(&len);
    return write_call_output(input, len) != 0;
}

static int fan_out(void)
{
    static char input[16 << 10];
    int calls[CHILDREN];
    for (int i = 0; i < CHILDREN; ++i)
        calls[i] = chain_call_ptr(echo, input, sizeof input);
    for (int i = 0; i < CHILDREN; ++i) {
        const int result = calls[i] < 0 ? calls[i] : await_call(calls[i]);
        if (result != 0)
            return fail("child", result);
    }
    return 0;
}

// Changes and pushes a value of 1 MiB under its global lock, and appends to a list.
static int update_value(const char *number)
{
    char key[64];
    snprintf(key, sizeof key, "mapped%s", number);
    uint64_t len = MIB;
    uint8_t *bytes = get_state(key, &len, FAASM_STATE_CREATE);
    if (bytes == NULL)
        return fail(key, faasm_errno());
    int error = lock_state_global_write(key);
    if (error == 0)
        error = pull_state(key);
    if (error != 0)
        return fail(key, error);
    for (uint64_t at = 0; at < len; at += 16 << 10)
        bytes[at] += 1;
    if ((error = push_state(key)) != 0 || (error = append_state("list", bytes, 100)) != 0)
        return fail(key, error);
    return 0;
}

// Writes a file of 1 MiB, reads it back and deletes it.
static int use_file(const char *number)
{
    static char bytes[MIB];
    char path[64];
    snprintf(path, sizeof path, "/scratch%s", number);
    memset(bytes, 1, sizeof bytes);
    FILE *file = fopen(path, "w");
    if (file == NULL || fwrite(bytes, sizeof bytes, 1, file) != 1 || fclose(file) != 0)
        return perror(path), 1;
    file = fopen(path, "r");
    if (file == NULL || fread(bytes, sizeof bytes, 1, file) != 1 || fclose(file) != 0 || unlink(path) != 0)
        return perror(path), 1;
    return 0;
}

// Touches all the memory that the node grants, and holds it. It leaves a little, because the other
// calls would otherwise be denied theirs.
static int fill(void)
{
    enum { BLOCK = 32 * MIB };
    char *last = NULL, *block;
    // Probes for two blocks, so that one always remains.
    while ((block = mmap(NULL, 2 * BLOCK, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0)) != MAP_FAILED) {
        munmap(block + BLOCK, BLOCK);
        last = memset(block, 1, BLOCK);
    }
    sleep(5);
    return last == NULL;
}

int main(int argc, char **argv)
{
    const char *what = argc > 1 ? argv[1] : "", *number = argc > 2 ? argv[2] : "0";
    if (strcmp(what, "echo") == 0)
        return echo();
    if (strcmp(what, "fan-out") == 0)
        return fan_out();
    if (strcmp(what, "value") == 0)
        return update_value(number);
    if (strcmp(what, "file") == 0)
        return use_file(number);
    if (strcmp(what, "fill") == 0)
        return fill();
    return 2;
}
