// Decodes and formats the operands that clang passes to the handlers.
#include <stdio.h>
#include <string.h>

#include "undefined.h"

#define HANDLE_BITS (8 * sizeof(ValueHandle))

bool faasm_ubsan_is_signed(const struct TypeDescriptor *type) { return type->kind != TYPE_FLOAT && (type->info & 1); }

static unsigned storage_width(const struct TypeDescriptor *type)
{
    return type->kind == TYPE_FLOAT ? type->info : 1u << (type->info >> 1);
}

unsigned faasm_ubsan_width(const struct TypeDescriptor *type)
{
    if (type->kind != TYPE_BIT_INT || !faasm_ubsan_is_signed(type))
        return storage_width(type);
    // The exact width of a signed _BitInt follows its name.
    uint32_t width;
    memcpy(&width, type->name + strlen(type->name) + 1, sizeof width);
    return width;
}

__int128 faasm_ubsan_integer(const struct TypeDescriptor *type, ValueHandle value)
{
    const unsigned stored = storage_width(type);
    unsigned __int128 bits = value;
    if (stored > HANDLE_BITS) {
        bits = 0;
        memcpy(&bits, (const void *)value, stored < 128 ? stored / 8 : sizeof bits);
    }
    const unsigned width = faasm_ubsan_width(type);
    if (!faasm_ubsan_is_signed(type) || width >= 128)
        return (__int128)bits;
    return (__int128)(bits << (128 - width)) >> (128 - width);
}

static long double floating_value(const struct TypeDescriptor *type, ValueHandle value)
{
    if (type->info == 64) {
        double number;
        const void *const bits = HANDLE_BITS >= 64 ? &value : (const void *)value;
        memcpy(&number, bits, sizeof number);
        return number;
    }
    if (type->info == 128)
        return *(const long double *)value;
    float single;
    memcpy(&single, &value, sizeof single);
    return single;
}

struct ValueText faasm_ubsan_format(const struct TypeDescriptor *type, ValueHandle value)
{
    struct ValueText result = {"<unknown>"};
    if (type->kind == TYPE_FLOAT) {
        snprintf(result.text, sizeof result.text, "%Lg", floating_value(type, value));
    } else if (type->kind == TYPE_INTEGER || type->kind == TYPE_BIT_INT) {
        const __int128 integer = faasm_ubsan_integer(type, value);
        const unsigned long long low = (uint64_t)integer;
        const unsigned long long high = (uint64_t)(integer >> 64);
        if (high == 0)
            snprintf(result.text, sizeof result.text, "%llu", low);
        else if (faasm_ubsan_is_signed(type) && integer == (int64_t)low)
            snprintf(result.text, sizeof result.text, "%lld", (long long)low);
        else
            snprintf(result.text, sizeof result.text, "0x%016llx%016llx", high, low);
    }
    return result;
}
