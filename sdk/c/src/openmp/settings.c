// The OMP_ variables of the environment, and what the runtime says on stderr.
#include "runtime.h"

#include <ctype.h>
#include <limits.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>
#include <unistd.h>

#include "../snapshot.h"

// A thread's stack has at least so many bytes.
enum { MIN_STACK = 16 << 10 };

settings_t __omp_settings;
static settings_t *const settings = &__omp_settings;

static const char *const booleans[] = {"FALSE", "TRUE", "0", "1", "NO", "YES", "OFF", "ON", NULL};
static const char *const schedules[] = {"STATIC", "DYNAMIC", "GUIDED", "AUTO", NULL};
static const char *const policies[] = {"ACTIVE", "PASSIVE", NULL};
static const char *const allocators[] = {
    "omp_default_mem_alloc", "omp_large_cap_mem_alloc", "omp_const_mem_alloc",
    "omp_high_bw_mem_alloc", "omp_low_lat_mem_alloc",   "omp_cgroup_mem_alloc",
    "omp_pteam_mem_alloc",   "omp_thread_mem_alloc",    NULL};

static void say(const char *format, va_list arguments)
{
    char text[512];
    vsnprintf(text, sizeof text, format, arguments);
    fprintf(stderr, "OpenMP: %s\n", text);
}

void __omp_warn(const char *format, ...)
{
    va_list arguments;
    va_start(arguments, format);
    say(format, arguments);
    va_end(arguments);
}

void __omp_fail(const char *format, ...)
{
    va_list arguments;
    va_start(arguments, format);
    say(format, arguments);
    va_end(arguments);
    // Other threads still run: what `exit` would destroy is in use.
    fflush(stdout);
    _Exit(1);
}

void *__omp_allocate(size_t count, size_t size)
{
    void *memory = calloc(count ? count : 1, size ? size : 1);
    if (!memory)
        __omp_fail("out of memory");
    return memory;
}

// The `error` directive.
void __kmpc_error(const void *place, int32_t severity, const char *message)
{
    enum { WARNING = 1 };
    if (!message)
        message = "error directive encountered";
    if (severity != WARNING)
        __omp_fail("%s", message);
    __omp_warn("%s", message);
}

// Each of these takes something from the start of a text, with the spaces around it, if it is there.

static bool take(const char **text, const char *word)
{
    const char *at = *text + strspn(*text, " \t\r\n");
    if (strncasecmp(at, word, strlen(word)) != 0)
        return false;
    at += strlen(word);
    *text = at + strspn(at, " \t\r\n");
    return true;
}

// Its place in the list, or -1.
static int take_one_of(const char **text, const char *const *words)
{
    for (int at = 0; words[at]; at++)
        if (take(text, words[at]))
            return at;
    return -1;
}

static bool take_number(const char **text, int least, int *number)
{
    take(text, "+");
    take(text, "");
    if (!isdigit((unsigned char)**text))
        return false;
    char *end;
    const long long value = strtoll(*text, &end, 10);
    *text = end;
    take(text, "");
    *number = (int)value;
    return value >= least && value <= INT_MAX;
}

// Each of these reads a whole value, and changes nothing if it is bad.

static bool read_threads(const char *text)
{
    int threads[MAX_LISTED], listed = 0;
    do {
        if (listed == MAX_LISTED || !take_number(&text, 1, &threads[listed++]))
            return false;
    } while (take(&text, ","));
    if (*text)
        return false;
    memcpy(settings->threads, threads, (size_t)listed * sizeof *threads);
    settings->listed = listed;
    return true;
}

static bool read_schedule(const char *text)
{
    const bool monotonic = take(&text, "monotonic");
    if ((monotonic || take(&text, "nonmonotonic")) && !take(&text, ":"))
        return false;
    const omp_sched_t kind = (omp_sched_t)(take_one_of(&text, schedules) + 1);
    int chunk = kind == omp_sched_dynamic || kind == omp_sched_guided;
    if (!kind || (take(&text, ",") && !take_number(&text, 1, &chunk)) || *text)
        return false;
    settings->controls.schedule = kind | (monotonic ? omp_sched_monotonic : 0);
    settings->controls.chunk = chunk;
    return true;
}

static bool read_stack(const char *text)
{
    int number;
    if (!take_number(&text, 1, &number))
        return false;
    const int unit = take_one_of(&text, (const char *const[]){"B", "K", "M", "G", NULL});
    if (unit > 0)
        take(&text, "B");
    const uint64_t bytes = (uint64_t)number << (10 * (unit < 0 ? 1 : unit));
    if (*text || bytes > INT_MAX)
        return false;
    settings->stack = bytes < MIN_STACK ? MIN_STACK : (size_t)bytes;
    return true;
}

// A variable that is empty counts as not set.
static const char *value_of(const char *name)
{
    const char *text = getenv(name);
    return text && take(&text, "") && *text ? text : NULL;
}

static void ignore(const char *name, const char *expected)
{
    __omp_warn("%s=\"%.200s\" is ignored: it must be %s", name, getenv(name), expected);
}

static void read_by(const char *name, bool (*read)(const char *), const char *expected)
{
    const char *text = value_of(name);
    if (text && !read(text))
        ignore(name, expected);
}

static int number_of(const char *name, int least, int otherwise)
{
    const char *text = value_of(name);
    int number;
    if (!text)
        return otherwise;
    if (take_number(&text, least, &number) && !*text)
        return number;
    ignore(name, least ? "a positive number" : "a non-negative number");
    return otherwise;
}

// The value's place in the list; -1 if it is not set or bad.
static int choice_of(const char *name, const char *const *words, const char *expected)
{
    const char *text = value_of(name);
    if (!text)
        return -1;
    const int choice = take_one_of(&text, words);
    if (choice >= 0 && !*text)
        return choice;
    ignore(name, expected);
    return -1;
}

static bool boolean_of(const char *name, bool otherwise)
{
    const int choice = choice_of(name, booleans, "true or false");
    return choice < 0 ? otherwise : choice % 2;
}

static void display(void)
{
    const controls_t *controls = &settings->controls;
    size_t stack = settings->stack;
    pthread_attr_t attributes;
    if (!stack && pthread_attr_init(&attributes) == 0) {
        pthread_attr_getstacksize(&attributes, &stack);
        pthread_attr_destroy(&attributes);
    }
    fprintf(stderr, "OPENMP DISPLAY ENVIRONMENT BEGIN\n  _OPENMP = '202011'\n  OMP_NUM_THREADS = '");
    for (int level = 0; level < settings->listed; level++)
        fprintf(stderr, "%s%d", level ? "," : "", settings->threads[level]);
    fprintf(stderr, "'\n  OMP_SCHEDULE = '%s%s",
            controls->schedule & omp_sched_monotonic ? "MONOTONIC:" : "",
            schedules[(controls->schedule & ~omp_sched_monotonic) - 1]);
    if (controls->chunk)
        fprintf(stderr, ",%d", controls->chunk);
    fprintf(stderr,
            "'\n  OMP_DYNAMIC = '%s'\n  OMP_NESTED = '%s'\n  OMP_MAX_ACTIVE_LEVELS = '%d'\n"
            "  OMP_THREAD_LIMIT = '%d'\n  OMP_STACKSIZE = '%zuK'\n  OMP_WAIT_POLICY = '%s'\n"
            "  OMP_CANCELLATION = '%s'\n  OMP_MAX_TASK_PRIORITY = '%d'\n  OMP_NUM_TEAMS = '%d'\n"
            "  OMP_TEAMS_THREAD_LIMIT = '%d'\n  OMP_DEFAULT_DEVICE = '%d'\n  OMP_ALLOCATOR = '%s'\n"
            "  OMP_PROC_BIND = 'FALSE'\n  OMP_PLACES = ''\nOPENMP DISPLAY ENVIRONMENT END\n",
            booleans[controls->dynamic], booleans[controls->max_levels > 1], controls->max_levels,
            controls->thread_limit, stack >> 10, policies[settings->wait_policy != WAIT_ACTIVE],
            booleans[settings->cancellation], settings->max_priority, settings->teams,
            settings->teams_thread_limit, controls->device, allocators[controls->allocator - 1]);
}

static void read_environment(void)
{
    controls_t *controls = &settings->controls;
    const long processors = sysconf(_SC_NPROCESSORS_ONLN);
    settings->threads[0] = settings->processors = processors > 1 ? (int)processors : 1;
    settings->listed = 1;
    read_by("OMP_NUM_THREADS", read_threads, "a positive number, or a list such as 4,2");
    controls->threads = settings->threads[0];
    controls->schedule = omp_sched_static;
    read_by("OMP_SCHEDULE", read_schedule, "static, dynamic, guided or auto, with an optional chunk size (dynamic,4)");
    read_by("OMP_STACKSIZE", read_stack, "a size below 2G, such as 512K or 16M");
    controls->dynamic = boolean_of("OMP_DYNAMIC", false);
    const bool nested = boolean_of("OMP_NESTED", settings->listed > 1);
    const int levels = number_of("OMP_MAX_ACTIVE_LEVELS", 0, nested ? MAX_LEVELS : 1);
    controls->max_levels = levels < MAX_LEVELS ? levels : MAX_LEVELS;
    controls->thread_limit = HAS_THREADS ? number_of("OMP_THREAD_LIMIT", 1, INT_MAX) : 1;
    controls->device = number_of("OMP_DEFAULT_DEVICE", 0, 0);
    const int allocator = choice_of("OMP_ALLOCATOR", allocators, "a predefined allocator");
    controls->allocator = allocator < 0 ? omp_default_mem_alloc : (omp_allocator_handle_t)(allocator + 1);
    settings->wait_policy = (wait_policy_t)(choice_of("OMP_WAIT_POLICY", policies, "active or passive") + 1);
    settings->cancellation = boolean_of("OMP_CANCELLATION", false);
    settings->max_priority = number_of("OMP_MAX_TASK_PRIORITY", 0, 0);
    settings->teams = number_of("OMP_NUM_TEAMS", 1, 0);
    settings->teams_thread_limit = number_of("OMP_TEAMS_THREAD_LIMIT", 1, 0);
    const char *shown = value_of("OMP_DISPLAY_ENV");
    if ((shown && take(&shown, "verbose") && !*shown) || boolean_of("OMP_DISPLAY_ENV", false))
        display();
}

void __omp_read_settings(void)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, read_environment);
}

void omp_display_env(int verbose)
{
    __omp_read_settings();
    display();
}

// Gives a control the call's initial value, unless the initialization has changed it.
#define RENEW(field) (current->field = current->field == before.field ? settings->controls.field : current->field)

// The number of processors and the environment belong to the call.
void faasm_restore_openmp(void)
{
    if (settings->listed == 0)
        return;
    const controls_t before = settings->controls;
    const int teams = settings->teams, teams_thread_limit = settings->teams_thread_limit;
    memset(settings, 0, sizeof *settings);
    read_environment();
    if (settings->teams == 0)
        settings->teams = teams;
    if (settings->teams_thread_limit == 0)
        settings->teams_thread_limit = teams_thread_limit;
    if (__omp_task == NULL)
        return;
    __omp_task->member->team->controls = settings->controls;
    controls_t *const current = &__omp_task->controls;
    RENEW(threads);
    RENEW(max_levels);
    RENEW(thread_limit);
    RENEW(device);
    RENEW(allocator);
    RENEW(dynamic);
    if (current->schedule == before.schedule && current->chunk == before.chunk) {
        current->schedule = settings->controls.schedule;
        current->chunk = settings->controls.chunk;
    }
}
