// wcstod and its variants, which pass a narrow copy of the number to strtod.
#include <stdlib.h>
#include <wchar.h>
#include <wctype.h>

#include "digits.h"

// Longer numbers are copied to the heap.
#define LOCAL_CAPACITY 128

struct NarrowCopy {
    const wchar_t *start;
    char *text;
    char local[LOCAL_CAPACITY];
};

static bool may_continue_number(const wchar_t *start, size_t index)
{
    const wchar_t character = start[index];
    if (character == L'+' || character == L'-')
        return index == 0 || (start[index - 1] | 0x20) == L'e' || (start[index - 1] | 0x20) == L'p';
    return digit_value(character) < MAX_BASE || character == L'.' || character == L'(' || character == L')' ||
           character == L'_';
}

// Returns false with errno set if there is no memory.
static bool narrow(struct NarrowCopy *copy, const wchar_t *text)
{
    while (iswspace((wint_t)*text))
        text++;
    size_t length = 0;
    while (may_continue_number(text, length))
        length++;
    copy->start = text;
    copy->text = length < LOCAL_CAPACITY ? copy->local : malloc(length + 1);
    if (copy->text == NULL)
        return false;
    for (size_t i = 0; i < length; i++)
        copy->text[i] = (char)text[i];
    copy->text[length] = '\0';
    return true;
}

#define CONVERSION(type, name, narrow_name)                                                       \
    type name(const wchar_t *__restrict text, wchar_t **__restrict end)                           \
    {                                                                                             \
        struct NarrowCopy copy;                                                                   \
        char *narrow_end = NULL;                                                                  \
        const type value = narrow(&copy, text) ? narrow_name(copy.text, &narrow_end) : 0;         \
        if (end != NULL)                                                                          \
            *end = (wchar_t *)(narrow_end == copy.text ? text : copy.start + (narrow_end - copy.text)); \
        if (copy.text != copy.local)                                                              \
            free(copy.text);                                                                      \
        return value;                                                                             \
    }
CONVERSION(float, wcstof, strtof)
CONVERSION(double, wcstod, strtod)
CONVERSION(long double, wcstold, strtold)
