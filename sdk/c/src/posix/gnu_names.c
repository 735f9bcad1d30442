// Small glibc extensions that are variants of standard functions. They are weak because portable programs bring their own.
#define _GNU_SOURCE
#include <stdlib.h>
#include <wchar.h>

#define WEAK __attribute__((weak))

WEAK int rpmatch(const char *response)
{
    return *response == 'y' || *response == 'Y' ? 1 : *response == 'n' || *response == 'N' ? 0 : -1;
}

WEAK wchar_t *wmempcpy(wchar_t *__restrict to, const wchar_t *__restrict from, size_t count)
{
    return wmemcpy(to, from, count) + count;
}

WEAK wchar_t *wcschrnul(const wchar_t *text, wchar_t character)
{
    while (*text != L'\0' && *text != character)
        text++;
    return (wchar_t *)text;
}

WEAK long long strtoq(const char *__restrict text, char **__restrict end, int base) { return strtoll(text, end, base); }

WEAK unsigned long long strtouq(const char *__restrict text, char **__restrict end, int base)
{
    return strtoull(text, end, base);
}
