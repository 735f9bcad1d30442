// glibc's extensions of glob, on top of the libc's: braces, the home directory, and matching only directories.
#define _GNU_SOURCE
#include <glob.h>
#include <pwd.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define EXTENSIONS (GLOB_BRACE | GLOB_NOMAGIC | GLOB_TILDE | GLOB_TILDE_CHECK | GLOB_ONLYDIR)

typedef int (*ErrorHandler)(const char *path, int error);

// glob.h gives the function of this file another symbol.
int libc_glob(const char *pattern, int flags, ErrorHandler on_error, glob_t *result) __asm__("glob");

int glob_pattern_p(const char *pattern, int quote)
{
    for (; *pattern != '\0'; pattern++) {
        if (*pattern == '*' || *pattern == '?' || (*pattern == '[' && strchr(pattern, ']') != NULL))
            return 1;
        pattern += quote && pattern[0] == '\\' && pattern[1] != '\0';
    }
    return 0;
}

// Returns the comma or brace that ends the alternative at `text`, or NULL.
static const char *alternative_end(const char *text, int flags)
{
    for (int depth = 0; *text != '\0'; text++) {
        if (*text == '\\' && !(flags & GLOB_NOESCAPE) && text[1] != '\0')
            text++;
        else if (depth == 0 && (*text == ',' || *text == '}'))
            return text;
        else
            depth += (*text == '{') - (*text == '}');
    }
    return NULL;
}

// Returns the home directory for the ~ or ~user that has this length, or NULL.
static const char *home_directory(const char *pattern, size_t length)
{
    const char *const home = getenv("HOME");
    if (length == 1 && home != NULL && *home != '\0')
        return home;
    const struct passwd *const user = getpwuid(getuid());
    const int is_user = strlen(user->pw_name) == length - 1 && memcmp(user->pw_name, pattern + 1, length - 1) == 0;
    return length == 1 || is_user ? user->pw_dir : NULL;
}

// GLOB_ONLYDIR is only a hint, so callers check the results themselves.
static int match(const char *pattern, int flags, ErrorHandler on_error, glob_t *result)
{
    const size_t length = strcspn(pattern, "/");
    const int has_tilde = *pattern == '~' && (flags & (GLOB_TILDE | GLOB_TILDE_CHECK));
    const char *const home = has_tilde ? home_directory(pattern, length) : NULL;
    if (has_tilde && home == NULL && (flags & GLOB_TILDE_CHECK))
        return GLOB_NOMATCH;
    if ((flags & GLOB_NOMAGIC) && !glob_pattern_p(pattern, !(flags & GLOB_NOESCAPE)))
        flags |= GLOB_NOCHECK;
    char *expanded = NULL;
    if (home != NULL && asprintf(&expanded, "%s%s", home, pattern + length) < 0)
        return GLOB_NOSPACE;
    const int error = libc_glob(home != NULL ? expanded : pattern, flags & ~EXTENSIONS, on_error, result);
    free(expanded);
    return error;
}

// Appends the matches of each alternative of the first pair of braces.
static int expand_braces(const char *pattern, int flags, ErrorHandler on_error, glob_t *result)
{
    const char *open = pattern;
    while (*open != '\0' && *open != '{')
        open += *open == '\\' && !(flags & GLOB_NOESCAPE) && open[1] != '\0' ? 2 : 1;
    const char *close = *open == '{' ? open : NULL;
    while (close != NULL && *close != '}')
        close = alternative_end(close + 1, flags);
    if (close == NULL)
        return match(pattern, flags, on_error, result);
    for (const char *start = open + 1, *end; start <= close; start = end + 1) {
        char *alternative;
        end = alternative_end(start, flags);
        if (asprintf(&alternative, "%.*s%.*s%s", (int)(open - pattern), pattern, (int)(end - start), start, close + 1) < 0)
            return GLOB_NOSPACE;
        const int error = expand_braces(alternative, flags, on_error, result);
        free(alternative);
        if (error != 0 && error != GLOB_NOMATCH)
            return error;
    }
    return 0;
}

int glob(const char *__restrict pattern, int flags, ErrorHandler on_error, glob_t *__restrict result)
{
    if (!(flags & GLOB_APPEND))
        *result = (glob_t){.gl_offs = flags & GLOB_DOOFFS ? result->gl_offs : 0};
    if (!(flags & GLOB_BRACE))
        return match(pattern, flags, on_error, result);
    const size_t before = result->gl_pathc;
    const int error = expand_braces(pattern, (flags | GLOB_APPEND) & ~GLOB_NOCHECK, on_error, result);
    if (result->gl_pathc > before || (error != 0 && error != GLOB_NOMATCH))
        return error;
    return flags & GLOB_NOCHECK ? match(pattern, flags | GLOB_APPEND, on_error, result) : GLOB_NOMATCH;
}
