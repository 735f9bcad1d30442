// Prints results in a form that does not depend on the values of error numbers.
#include <errno.h>
#include <stdio.h>
#include <string.h>

// An expression with an integer value.
#define SHOW(expression) printf("%s = %lld\n", #expression, (long long)(expression))
// An expression with a string value.
#define SHOW_TEXT(expression) show_text(#expression, expression)
// A call that returns an error number.
#define SHOW_ERROR(call) printf("%s: %s\n", #call, strerror(call))
// A call that returns -1 and sets errno.
#define SHOW_CALL(call) show_call(#call, (errno = 0, (long long)(call)))

static inline void show_text(const char *expression, const char *text)
{
    printf("%s = [%s]\n", expression, text != NULL ? text : "NULL");
}

static inline void show_call(const char *call, long long result)
{
    printf("%s: %s\n", call, result == -1 ? strerror(errno) : "ok");
}
