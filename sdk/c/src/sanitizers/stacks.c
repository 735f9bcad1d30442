// Captures and prints stacks. WebAssembly hides return addresses from the program, so the host does most of this.
#define _GNU_SOURCE
#include <string.h>

#include "../stack_imports.h"
#include "../upgrade.h"
#include "common.h"

// The runtime has at most this many frames at the top of a stack.
#define RUNTIME_FRAMES 8
#define MAX_DESCRIPTION_BYTES 16384

static const char *const runtime_prefixes[] = {"faasm_sanitizer_", "faasm_asan_", "faasm_ubsan_", "__asan_report_",
                                               "__ubsan_handle_"};

static bool starts_with(const char *text, const char *prefix) { return strncmp(text, prefix, strlen(prefix)) == 0; }

// Returns text that is valid until the next call. Only the thread that is reporting calls this.
static char *describe(uint64_t frame)
{
    static char text[MAX_DESCRIPTION_BYTES];
    const int32_t length = host_frame_describe(frame, text, sizeof text - 1);
    text[length > 0 ? length : 0] = '\0';
    return text;
}

static uint32_t count_runtime_frames(const uint64_t *frames, uint32_t depth)
{
    uint32_t count = 0;
    for (uint32_t index = 0; index < depth && index < RUNTIME_FRAMES; index++) {
        const char *const text = describe(frames[index]);
        for (size_t prefix = 0; prefix < COUNT(runtime_prefixes); prefix++) {
            if (starts_with(text, runtime_prefixes[prefix]))
                count = index + 1;
        }
    }
    return count;
}

NEVER_INLINE void faasm_sanitizer_capture(struct Stack *stack, uint32_t depth)
{
    const uint32_t limit = depth < MAX_FRAMES - RUNTIME_FRAMES ? depth + RUNTIME_FRAMES : MAX_FRAMES;
    const int32_t captured =
        cluster_protocol() == PROTOCOL_0_4 ? 0 : host_stack_capture(__faasm_address(stack->frames), limit);
    stack->depth = captured > 0 ? (uint32_t)captured : 0;
}

// The name of the function that the program has called, for one that intercepts it.
static const char *plain_name(const char *line)
{
    if (starts_with(line, "__wrap_"))
        return line + strlen("__wrap_");
    return starts_with(line, "__asan_") ? line + strlen("__asan_") : line;
}

void faasm_sanitizer_print_stack(const uint64_t *frames, uint32_t depth)
{
    if (depth == 0 && cluster_protocol() == PROTOCOL_0_4)
        faasm_sanitizer_print("    (stacks require `faasm upgrade finalize`)\n");
    unsigned number = 0;
    for (uint32_t index = count_runtime_frames(frames, depth); index < depth; index++) {
        char *rest = describe(frames[index]);
        for (const char *line; (line = strsep(&rest, "\n")) != NULL && *line != '\0';) {
            // The operator that such a wrapper calls has its own frame.
            if (!starts_with(line, "__wrap__Z"))
                faasm_sanitizer_print("    #%u in %.1900s\n", number++, plain_name(line));
        }
    }
    faasm_sanitizer_print("\n");
}

// Returns the `FILE:LINE` at the end of a line, or NULL. The name of a C++ function may contain spaces and colons.
static char *find_location(char *line)
{
    char *const space = strrchr(line, ' ');
    const char *const colon = strrchr(line, ':');
    const bool has_location = space != NULL && colon != NULL && colon > space && colon[1] >= '0' && colon[1] <= '9';
    return has_location ? space + 1 : NULL;
}

void faasm_sanitizer_print_origin(const struct Stack *stack)
{
    const uint32_t first = count_runtime_frames(stack->frames, stack->depth);
    for (uint32_t index = first; index < stack->depth; index++) {
        char *rest = describe(stack->frames[index]);
        char *const line = strsep(&rest, "\n");
        char *const location = find_location(line);
        if (location != NULL) {
            location[-1] = '\0';
            faasm_sanitizer_print("%.900s in %.900s", location, line);
            return;
        }
    }
    if (first < stack->depth) {
        char *rest = describe(stack->frames[first]);
        faasm_sanitizer_print("in %.1900s", plain_name(strsep(&rest, "\n")));
    }
}
