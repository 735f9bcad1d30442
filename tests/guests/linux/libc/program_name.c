// The program's name is available outside main, and prefixes the messages of err.h and error.h.
#define _GNU_SOURCE
#include <err.h>
#include <error.h>
#include <unistd.h>

#include "report.h"

extern char *__progname;

static int is_set_in_constructor;

__attribute__((constructor)) static void construct(void) { is_set_in_constructor = program_invocation_name != NULL; }

static int equal(const char *text, const char *expected) { return text != NULL && strcmp(text, expected) == 0; }

// Whether the next message in the pipe is "NAME: text".
static int names(int pipe, const char *name)
{
    char message[4096] = "", expected[4096];
    snprintf(expected, sizeof expected, "%s: text\n", name);
    return read(pipe, message, sizeof message - 1) > 0 && equal(message, expected);
}

int main(int argc, char **argv)
{
    int ends[2];
    if (argc < 1 || pipe(ends) != 0 || dup2(ends[1], STDERR_FILENO) < 0)
        return 1;
    const char *const slash = strrchr(argv[0], '/');
    const char *const short_name = slash != NULL ? slash + 1 : argv[0];
    SHOW(is_set_in_constructor);
    SHOW(equal(program_invocation_name, argv[0]));
    SHOW(equal(program_invocation_short_name, short_name));
    SHOW(equal(__progname, short_name));

    warnx("text");
    SHOW(names(ends[0], short_name));
    error(0, 0, "text");
    SHOW(names(ends[0], argv[0]));

    program_invocation_name = "renamed";
    error(0, 0, "text");
    SHOW(names(ends[0], "renamed"));
    return 0;
}
