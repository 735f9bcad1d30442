// Describes an address in a stack frame.
#include <stdlib.h>
#include <string.h>

#include "address.h"

#define LIVE_FRAME 0x41b58ab3
#define RETIRED_FRAME 0x45e0360e

struct Variable {
    uintptr_t offset;
    size_t size;
    int name_length;
    const char *name;
    unsigned long line;
};

// Returns the start of the frame that contains an address, or 0.
static uintptr_t find_frame(uintptr_t address)
{
    uintptr_t position = address & -GRANULE;
    for (; *shadow_of(position) == AFTER_RETURN; position -= GRANULE) {
        if (((const struct FrameHeader *)position)->magic == RETIRED_FRAME)
            return position;
    }
    while (position > 0 && *shadow_of(position) == STACK_RIGHT_REDZONE)
        position -= GRANULE;
    for (uint8_t mark; (mark = *shadow_of(position)) != STACK_LEFT_REDZONE; position -= GRANULE) {
        const bool is_in_frame = mark < GRANULE || mark == STACK_MIDDLE_REDZONE || mark == OUT_OF_SCOPE;
        if (position == 0 || !is_in_frame)
            return 0;
    }
    while (*shadow_of(position - GRANULE) == STACK_LEFT_REDZONE)
        position -= GRANULE;
    // A function that has handled an exception may already have marked its frame as retired.
    const uint32_t magic = ((const struct FrameHeader *)position)->magic;
    return magic == LIVE_FRAME || magic == RETIRED_FRAME ? position : 0;
}

static struct Variable parse_variable(char **text)
{
    struct Variable variable = {0};
    variable.offset = strtoul(*text, text, 10);
    variable.size = strtoul(*text, text, 10);
    const size_t length = strtoul(*text, text, 10);
    variable.name = *text + 1;
    *text += 1 + length;
    const char *const colon = memchr(variable.name, ':', length);
    variable.name_length = colon != NULL ? colon - variable.name : (int)length;
    variable.line = colon != NULL ? strtoul(colon + 1, NULL, 10) : 0;
    return variable;
}

static uintptr_t distance(const struct Variable *variable, uintptr_t offset)
{
    const uintptr_t end = variable->offset + variable->size;
    if (offset < variable->offset)
        return variable->offset - offset;
    return offset >= end ? offset - end + 1 : 0;
}

static void print_variables(const char *description, uintptr_t offset)
{
    char *first;
    const unsigned long count = strtoul(description, &first, 10);
    uintptr_t nearest = UINTPTR_MAX;
    char *text = first;
    for (unsigned long index = 0; index < count; index++) {
        const struct Variable variable = parse_variable(&text);
        if (distance(&variable, offset) < nearest)
            nearest = distance(&variable, offset);
    }
    faasm_sanitizer_print("  This frame has %lu object(s):\n", count);
    text = first;
    for (unsigned long index = 0; index < count; index++) {
        const struct Variable variable = parse_variable(&text);
        faasm_sanitizer_print("    [%lu, %lu) '%.*s'", variable.offset, variable.offset + variable.size,
                              variable.name_length, variable.name);
        if (variable.line != 0)
            faasm_sanitizer_print(" (line %lu)", variable.line);
        if (distance(&variable, offset) == nearest) {
            const char *const beyond = offset < variable.offset ? "underflows" : "overflows";
            faasm_sanitizer_print(" <== Memory access at offset %lu %s this variable", offset,
                                  nearest == 0 ? "is inside" : beyond);
        }
        faasm_sanitizer_print("\n");
    }
}

bool faasm_asan_describe_stack(uintptr_t address)
{
    const uint8_t *const shadow = shadow_of(address);
    const uint8_t mark = *shadow > 0 && *shadow < GRANULE ? shadow[1] : *shadow;
    if (mark == ALLOCA_LEFT_REDZONE || mark == ALLOCA_RIGHT_REDZONE) {
        faasm_sanitizer_print("Address 0x%08lx is located in stack, %s a variable-length array or memory from alloca\n",
                              address, mark == ALLOCA_LEFT_REDZONE ? "before" : "after");
        return true;
    }
    const uintptr_t frame = find_frame(address);
    if (frame == 0)
        return false;
    faasm_sanitizer_print("Address 0x%08lx is located in stack at offset %lu in frame\n", address, address - frame);
    print_variables(((const struct FrameHeader *)frame)->variables, address - frame);
    return true;
}
