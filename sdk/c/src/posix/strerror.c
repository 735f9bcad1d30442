// Error messages and names as glibc has them. Programs print these, and their tests compare them.
#define _GNU_SOURCE
#include <errno.h>
#include <stddef.h>
#include <string.h>

#include "error_list.h"

// One string and a table of offsets need less memory than a table of pointers.
#define FIELD(name, text) char of_##name[sizeof text];
#define TEXT(name, text) text,
#define OFFSET(name, text) [name] = offsetof(struct Messages, of_##name),

static const struct Messages {
    char success[sizeof "Success"];
    ERROR_LIST(FIELD)
} messages = {"Success", ERROR_LIST(TEXT)};
static const unsigned short offsets[] = {ERROR_LIST(OFFSET)};

const char *strerrordesc_np(int error)
{
    if ((size_t)error >= sizeof offsets / sizeof *offsets || (error != 0 && offsets[error] == 0))
        return NULL;
    return (const char *)&messages + offsets[error];
}

char *strerror(int error)
{
    static _Thread_local char unknown[sizeof "Unknown error -2147483648"];
    static const char prefix[] = "Unknown error ";
    const char *const message = strerrordesc_np(error);
    if (message != NULL)
        return (char *)message;
    // Formatted from the end, without snprintf, which small programs do not link.
    char *start = unknown + sizeof unknown - 1;
    for (unsigned rest = error < 0 ? -(unsigned)error : (unsigned)error; rest != 0; rest /= 10)
        *--start = (char)('0' + rest % 10);
    if (error < 0)
        *--start = '-';
    return memcpy(start - strlen(prefix), prefix, strlen(prefix));
}

// Messages are not translated.
char *strerror_l(int error, locale_t locale)
{
    (void)locale;
    return strerror(error);
}

// The libc defines this name in the same object as strerror.
extern __typeof__(strerror_l) __strerror_l __attribute__((alias("strerror_l")));
