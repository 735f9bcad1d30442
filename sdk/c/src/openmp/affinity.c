// Affinity: the node places threads, so there are no places and no thread is bound. The formats that describe a
// thread work.
#include "runtime.h"

#include <stdio.h>
#include <string.h>
#include <unistd.h>

// Longest format that is kept, and widest field.
enum { MAX_FORMAT = 512, MAX_WIDTH = 1024 };

omp_proc_bind_t omp_get_proc_bind(void) { return omp_proc_bind_false; }
int omp_get_num_places(void) { return 0; }
int omp_get_place_num_procs(int place) { return 0; }
void omp_get_place_proc_ids(int place, int *ids) {}
int omp_get_place_num(void) { return -1; }
int omp_get_partition_num_places(void) { return 0; }
void omp_get_partition_place_nums(int *places) {}

static char set_format[MAX_FORMAT];

static const char *present_format(void)
{
    const char *format = *set_format ? set_format : getenv("OMP_AFFINITY_FORMAT");
    return format ? format : "level %L thread %n of %N affinity %A";
}

void omp_set_affinity_format(const char *format) { snprintf(set_format, sizeof set_format, "%s", format); }

size_t omp_get_affinity_format(char *buffer, size_t size)
{
    return (size_t)snprintf(buffer, buffer ? size : 0, "%s", present_format());
}

// Takes a field's letter, or its name in braces, from a format; gives the letter.
static char take_field(const char **format)
{
    static const char *const names[] = {
        "t{team_num}",    "T{num_teams}", "L{nesting_level}", "n{thread_num}",       "N{num_threads}",
        "a{ancestor_tnum}", "H{host}",    "P{process_id}",    "i{native_thread_id}", "A{thread_affinity}"};
    if (**format != '{')
        return **format ? *(*format)++ : '?';
    const char *name = *format;
    *format += strcspn(name, "}");
    *format += **format == '}';
    for (size_t at = 0; at < sizeof names / sizeof *names; at++)
        if (strncmp(name, names[at] + 1, strlen(names[at] + 1)) == 0)
            return names[at][0];
    return '?';
}

// Gives false and a text for a field that is no number.
static bool value_of(char field, long *number, char *text, size_t size)
{
    switch (field) {
    case 't': *number = omp_get_team_num(); return true;
    case 'T': *number = omp_get_num_teams(); return true;
    case 'L': *number = omp_get_level(); return true;
    case 'n': *number = omp_get_thread_num(); return true;
    case 'N': *number = omp_get_num_threads(); return true;
    case 'a': *number = omp_get_ancestor_thread_num(omp_get_level() - 1); return true;
    case 'P': *number = getpid(); return true;
    case 'i': *number = (long)((uintptr_t)pthread_self() >> 2); return true;
    case 'A': snprintf(text, size, omp_get_num_procs() > 1 ? "0-%d" : "%d", omp_get_num_procs() - 1); return false;
    case 'H': gethostname(text, size - 1); return false;
    default: snprintf(text, size, "%s", field == '%' ? "%" : "undefined"); return false;
    }
}

// Writes the next character or field of a format, as snprintf does.
static int write_next(char *buffer, size_t size, const char **format)
{
    if (**format != '%')
        return snprintf(buffer, size, "%c", *(*format)++);
    const char *at = *format + 1;
    const bool zeros = *at == '0', right = at[zeros] == '.';
    int width = 0;
    for (at += zeros + right; *at >= '0' && *at <= '9'; at++)
        width = width < MAX_WIDTH ? 10 * width + (*at - '0') : width;
    const char field = take_field(&at);
    *format = at;
    long number;
    char text[256] = "";
    if (!value_of(field, &number, text, sizeof text))
        return snprintf(buffer, size, "%*s", right ? width : -width, text);
    return snprintf(buffer, size, zeros ? "%0*ld" : "%*ld", right ? width : -width, number);
}

size_t omp_capture_affinity(char *buffer, size_t size, const char *format)
{
    if (!format || !*format)
        format = present_format();
    size_t length = 0;
    if (buffer && size)
        *buffer = 0;
    while (*format) {
        const bool fits = buffer && length < size;
        length += (size_t)write_next(fits ? buffer + length : NULL, fits ? size - length : 0, &format);
    }
    return length;
}

void omp_display_affinity(const char *format)
{
    const size_t size = omp_capture_affinity(NULL, 0, format) + 1;
    char *text = __omp_allocate(size, 1);
    omp_capture_affinity(text, size, format);
    fprintf(stderr, "%s\n", text);
    free(text);
}
