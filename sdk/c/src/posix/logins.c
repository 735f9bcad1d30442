// The login records and the controlling terminal. Nobody is logged in, and the records cannot be written.
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <utmpx.h>

#pragma clang diagnostic ignored "-Wunused-parameter"

static struct utmpx *no_record(int error)
{
    errno = error;
    return NULL;
}

void setutxent(void) {}

void endutxent(void) {}

struct utmpx *getutxent(void) { return NULL; }

struct utmpx *getutxid(const struct utmpx *id) { return no_record(ESRCH); }

struct utmpx *getutxline(const struct utmpx *line) { return no_record(ESRCH); }

struct utmpx *pututxline(const struct utmpx *record) { return no_record(EPERM); }

char *ctermid(char *buffer)
{
    static char name[sizeof "/dev/tty"];
    return strcpy(buffer != NULL ? buffer : name, "/dev/tty");
}
