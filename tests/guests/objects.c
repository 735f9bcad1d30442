// Uses objects, and traps on undocumented behaviour. The first argument selects the action:
//   check      exercises the API, also from children, and outputs "ok"
//   put N      puts N bytes of a pattern for the session in the input, if any, and outputs the reference
//   get        outputs the size of the input's object after checking its pattern, or the error code
//   release    releases the input's object
//   orphan     puts an object for a child that outlives this call, and outputs the reference
//   overrun    puts a buffer that lies outside the memory
#undef NDEBUG
#include <assert.h>
#include <faasm/objects.h>
#include <faasm/scheduling.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { CHUNK = 512 << 10, LARGE = 2 * CHUNK + 17 };

static uint8_t *pattern(size_t len)
{
    uint8_t *bytes = malloc(len + 1);
    for (size_t at = 0; at < len; at++)
        bytes[at] = at % 251;
    return bytes;
}

static int output_number(long long number)
{
    char text[24];
    return write_call_output(text, sprintf(text, "%lld", number));
}

static int get(void)
{
    const faasm_object *object = (faasm_object *)read_call_input(NULL);
    const int64_t size = object_size(object);
    const size_t len = size < 0 ? 0 : size;
    uint8_t *bytes = malloc(len + 1);
    assert(object_get(object, 0, bytes, len + 1) == size);
    assert(memcmp(bytes, pattern(len), len) == 0);
    return output_number(size);
}

static int wait_for_value(void)
{
    while (state_size("stop") < 0)
        usleep(100000);
    return 0;
}

static int result_of(int call)
{
    assert(await_call(call) == 0);
    return atoi((char *)get_call_output(call, NULL));
}

static void check_ranges(const faasm_object *object, const uint8_t *expected)
{
    uint8_t bytes[10];
    assert(object_get(object, CHUNK - 3, bytes, 10) == 10 && memcmp(bytes, expected + CHUNK - 3, 10) == 0);
    assert(object_get(object, LARGE - 4, bytes, 10) == 4 && memcmp(bytes, expected + LARGE - 4, 4) == 0);
    assert(object_get(object, LARGE, bytes, 10) == 0 && object_get(object, 5, bytes, 0) == 0);
    assert(object_get(object, LARGE + 1, bytes, 10) == FAASM_EINVAL);
    assert(object_get(object, UINT64_MAX, bytes, 10) == FAASM_EINVAL);
}

static void check_options(const faasm_object *object)
{
    const faasm_call_options valid[] = {
        {.cpus = 0.5, .reserve_memory = 16 << 20, .near_object = object, .batch = "readers"},
        {.cpus = FAASM_NO_RESERVATION, .reserve_memory = FAASM_NO_RESERVATION},
        {.memory_estimate = 1 << 20, .near_key = "missing"},
    };
    for (int at = 0; at < 3; at++)
        assert(result_of(chain_call_ptr_with(get, object, sizeof *object, &valid[at])) == LARGE);
    assert(result_of(chain_call_with("objects", object, sizeof *object, NULL)) == LARGE);
    assert(chain_call_with("objects", "", 0, &(faasm_call_options){.cpus = -2}) == FAASM_EINVAL);
    assert(chain_call_with("objects", "", 0, &(faasm_call_options){.reserve_memory = -2}) == FAASM_EINVAL);
    assert(chain_call_with("objects", "", 0, &(faasm_call_options){.cpus = 4000}) == FAASM_ELIMIT);
    assert(strstr(call_error(-1), "4000"));
}

static int check(void)
{
    const uint8_t *data = pattern(LARGE);
    const faasm_object_part parts[] = {{data, 5}, {NULL, 0}, {data + 5, CHUNK}, {data + 5 + CHUNK, CHUNK + 12}};
    faasm_object object, empty, invalid = {0};
    assert(object_put_parts(parts, 65537, NULL, &object) == FAASM_EINVAL);
    assert(object_put_parts(parts, 4, NULL, &object) == 0);
    assert(object_put(NULL, 0, &empty) == 0 && object_size(&empty) == 0);
    check_ranges(&object, data);
    check_options(&object);

    assert(object_size(&invalid) == FAASM_ENOENT);
    for (size_t at = 0; at < sizeof object; at++) {
        invalid = object;
        invalid.bytes[at] ^= 0x80;
        assert(object_size(&invalid) < 0 && object_release(&invalid) == 0);
    }
    assert(object_size(&object) == LARGE);
    assert(object_release(&object) == 0 && object_release(&object) == 0);
    assert(result_of(chain_call_ptr(get, &object, sizeof object)) == FAASM_ENOENT);
    return write_call_output("ok", 2);
}

int main(int argc, char **argv)
{
    const char *action = argc > 1 ? argv[1] : "get";
    size_t input_len;
    const void *input = read_call_input(&input_len);
    faasm_object object;
    if (strcmp(action, "check") == 0)
        return check();
    if (strcmp(action, "get") == 0)
        return get();
    if (strcmp(action, "release") == 0)
        return output_number(object_release(input));
    if (strcmp(action, "overrun") == 0)
        return output_number(object_put(input, SIZE_MAX, &object));

    const size_t len = argc > 2 ? atoi(argv[2]) : 1;
    const faasm_object_part part = {pattern(len), len};
    const int error = object_put_parts(&part, 1, input_len ? input : NULL, &object);
    if (strcmp(action, "orphan") == 0)
        assert(chain_call_ptr(wait_for_value, NULL, 0) >= 0);
    return error ? output_number(error) : write_call_output(&object, sizeof object);
}
