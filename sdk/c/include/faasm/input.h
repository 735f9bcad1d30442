// Input and output as text and numbers.
#ifndef FAASM_FAASM_INPUT_H
#define FAASM_FAASM_INPUT_H

#include "faasm/core.h"

#ifdef __cplusplus

#include <cstdlib>
#include <cstring>

namespace faasm {

// Returns the input as a string that is never freed, or `defaultValue` if the input is empty.
inline const char* getStringInput(const char* defaultValue)
{
    const long size = faasmGetInputSize();
    if (size <= 0) {
        return defaultValue;
    }
    char* input = new char[size + 1];
    faasmGetInput(reinterpret_cast<uint8_t*>(input), size);
    input[size] = '\0';
    return input;
}

// Sets the output to the string, without its NUL.
inline void setStringOutput(const char* val)
{
    faasmSetOutput(val, static_cast<long>(std::strlen(val)));
}

// Parses the input as a decimal number. Returns 0 if there is none.
inline int getIntInput()
{
    return static_cast<int>(std::strtol(getStringInput("0"), nullptr, 10));
}

// Parses space-separated numbers into an array, to be freed with delete[]. Returns nullptr unless
// there are exactly `expected` numbers.
inline int* parseStringToIntArray(const char* inStr, int expected)
{
    if (expected < 0) {
        return nullptr;
    }
    int* numbers = new int[static_cast<size_t>(expected)];
    int found = 0;
    for (const char* at = inStr;;) {
        char* end = nullptr;
        const long number = std::strtol(at, &end, 10);
        if (end == at) {
            break;
        }
        if (found < expected) {
            numbers[found] = static_cast<int>(number);
        }
        ++found;
        at = end;
    }
    if (found != expected) {
        delete[] numbers;
        return nullptr;
    }
    return numbers;
}

} // namespace faasm

#endif

#endif
