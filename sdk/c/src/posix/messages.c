// What programs say of errors: to stderr, which is a call's log. The libc may have those of err.h.
#define _GNU_SOURCE
#include <err.h>
#include <errno.h>
#include <error.h>
#include <libintl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <syslog.h>

#define WEAK __attribute__((weak))

extern char *__progname;

unsigned error_message_count;
int error_one_per_line;
void (*error_print_progname)(void);

static void say(const char *program, const char *place, int number, const char *format, va_list arguments)
{
    fflush(stdout);
    fprintf(stderr, "%s:%s", program, place);
    if (format != NULL) {
        fputc(' ', stderr);
        vfprintf(stderr, format, arguments);
    }
    if (number != 0)
        fprintf(stderr, ": %s", strerror(number));
    fputc('\n', stderr);
}

#define SAY(program, place, number)                                                               \
    va_list arguments;                                                                            \
    va_start(arguments, format);                                                                  \
    say(program, place, number, format, arguments);                                               \
    va_end(arguments)

void error(int status, int number, const char *format, ...)
{
    SAY(program_invocation_name, "", number);
    error_message_count += 1;
    if (status != 0)
        exit(status);
}

void error_at_line(int status, int number, const char *file, unsigned line, const char *format, ...)
{
    char place[256];
    snprintf(place, sizeof place, "%s:%u:", file, line);
    SAY(program_invocation_name, place, number);
    error_message_count += 1;
    if (status != 0)
        exit(status);
}

WEAK void vwarn(const char *format, va_list arguments) { say(__progname, "", errno, format, arguments); }

WEAK void vwarnx(const char *format, va_list arguments) { say(__progname, "", 0, format, arguments); }

WEAK void warn(const char *format, ...) { SAY(__progname, "", errno); }

WEAK void warnx(const char *format, ...) { SAY(__progname, "", 0); }

WEAK void verr(int status, const char *format, va_list arguments)
{
    vwarn(format, arguments);
    exit(status);
}

WEAK void verrx(int status, const char *format, va_list arguments)
{
    vwarnx(format, arguments);
    exit(status);
}

WEAK void err(int status, const char *format, ...)
{
    SAY(__progname, "", errno);
    exit(status);
}

WEAK void errx(int status, const char *format, ...)
{
    SAY(__progname, "", 0);
    exit(status);
}

static struct {
    const char *name;
    int mask;
} log_of = {.mask = 0xff};

void openlog(const char *name, int options, int facility)
{
    (void)options, (void)facility;
    log_of.name = name;
}

void closelog(void) { log_of.name = NULL; }

int setlogmask(int mask)
{
    int before = log_of.mask;
    if (mask != 0)
        log_of.mask = mask;
    return before;
}

void vsyslog(int priority, const char *format, va_list arguments)
{
    if ((log_of.mask & LOG_MASK(LOG_PRI(priority))) == 0)
        return;
    fprintf(stderr, "%s: ", log_of.name != NULL ? log_of.name : __progname);
    vfprintf(stderr, format, arguments);
    fputc('\n', stderr);
}

void syslog(int priority, const char *format, ...)
{
    va_list arguments;
    va_start(arguments, format);
    vsyslog(priority, format, arguments);
    va_end(arguments);
}

// Messages in the language they were written in.
char *dcgettext(const char *domain, const char *message, int category)
{
    (void)domain, (void)category;
    return (char *)message;
}

char *dgettext(const char *domain, const char *message) { return dcgettext(domain, message, 0); }

char *gettext(const char *message) { return dcgettext(NULL, message, 0); }

char *dngettext(const char *domain, const char *one, const char *many, unsigned long count)
{
    return dcgettext(domain, count == 1 ? one : many, 0);
}

char *ngettext(const char *one, const char *many, unsigned long count)
{
    return dngettext(NULL, one, many, count);
}

char *textdomain(const char *domain) { return (char *)(domain != NULL ? domain : "messages"); }

char *bindtextdomain(const char *domain, const char *folder)
{
    (void)domain;
    return (char *)(folder != NULL ? folder : "/");
}

char *bind_textdomain_codeset(const char *domain, const char *codeset)
{
    (void)domain;
    return (char *)codeset;
}
