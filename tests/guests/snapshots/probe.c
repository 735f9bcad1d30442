// Reports what a call sees after the initialization. The first argument selects the report.
#define _GNU_SOURCE
#include <errno.h>
#include <faasm.h>
#include <faasm/core.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <time.h>
#include <unistd.h>

extern char **environ;
extern uintptr_t __stack_chk_guard;

static char events[200];
static const char *kept_variable;
static struct timespec initialized_at;
static uint32_t initial_random;

static void note(const char *event) { strcat(strcat(events, " "), event); }

static void first_hook(void) { note(getenv("OWN") != NULL ? "hook-with-variable" : "hook"); }

static void second_hook(void) { note("second-hook"); }

static void on_signal(int number) { note("signal"); }

static void on_exit_of_call(void) { printf("atexit"); }

__attribute__((constructor)) static void construct(void) { note("constructor"); }

FAASM_ZYGOTE()
{
    note("zygote");
    if (append_state("initializations", faasm_is_taking_snapshot() ? "s" : "c", 1) != 0)
        return 100;
    faasm_on_restore(first_hook);
    faasm_on_restore(second_hook);
    atexit(on_exit_of_call);
    signal(SIGALRM, on_signal);
    setenv("ADDED", "zygote", 0);
    setenv("REPLACED", "zygote", getenv("REPLACED") != NULL && strcmp(getenv("REPLACED"), "function") == 0);
    if (getenv("REMOVED") != NULL && strcmp(getenv("REMOVED"), "function") == 0)
        unsetenv("REMOVED");
    kept_variable = getenv("USER");
    if (getenv("ENTER") != NULL && chdir(getenv("ENTER")) != 0)
        return 101;
    setrlimit(RLIMIT_NOFILE, &(struct rlimit){6, 6});
    tzset();
    faasm_request_query("name");
    faasm_request_cookie("name");
    initial_random = arc4random();
    srand(5);
    rand();
    if (faasm_is_taking_snapshot()) {
        // Without a snapshot, these would consume the call's input and appear in its output.
        while (getchar() != EOF) {
        }
        printf("unfinished line of the initialization");
    }
    clock_gettime(CLOCK_MONOTONIC, &initialized_at);
    return 0;
}

static int compare(const void *one, const void *other) { return strcmp(*(char **)one, *(char **)other); }

static int chained(void)
{
    char *const text = (char *)read_call_input(NULL);
    note(text);
    write_call_output(events, strlen(events));
    return 9;
}

static int report(int argc, char **argv)
{
    size_t count = 0;
    while (environ[count] != NULL)
        count++;
    qsort(environ, count, sizeof *environ, compare);
    for (size_t at = 0; at < count; at++)
        puts(environ[at]);
    for (int at = 1; at < argc; at++)
        printf("argument %s\n", argv[at]);
    char line[64] = "", directory[256];
    fgets(line, sizeof line, stdin);
    int opened = 0;
    while (open("/dev/null", O_RDONLY) >= 0)
        opened++;
    ualarm(1000, 0);
    while (strstr(events, "signal") == NULL)
        usleep(1000);
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    const int is_later = now.tv_sec > initialized_at.tv_sec ||
                         (now.tv_sec == initialized_at.tv_sec && now.tv_nsec > initialized_at.tv_nsec);
    printf("stdin %s\nevents%s\nkept %s\ndirectory %s\nzone %s\nrand %d\nopened %d\nlater %d\nnamed %d\ntaking %d\n", line,
           events, kept_variable, getcwd(directory, sizeof directory), tzname[0], rand(), opened, is_later,
           strcmp(program_invocation_name, argv[0]) == 0, faasm_is_taking_snapshot());
    return 3;
}

// Each word but the first must differ between calls.
static int report_random(void)
{
    unsigned long long entropy, buffer;
    char name[] = "/tmp/XXXXXX";
    struct timespec now;
    getentropy(&entropy, sizeof entropy);
    arc4random_buf(&buffer, sizeof buffer);
    mkstemp(name);
    clock_gettime(CLOCK_REALTIME, &now);
    printf("%x %x%x %llx %llx %s %zx %lld.%ld ", initial_random, arc4random(), arc4random(), entropy, buffer, name,
           (size_t)__stack_chk_guard, (long long)now.tv_sec, now.tv_nsec);
    return 0;
}

static int respond(void)
{
    const char *const query = faasm_request_query("name"), *const cookie = faasm_request_cookie("name");
    faasm_response_begin(200, "text/plain");
    printf("%s %s %s %s ", faasm_request_method(), query != NULL ? query : "-", cookie != NULL ? cookie : "-",
           (char *)faasm_request_body(NULL));
    return 0;
}

int main(int argc, char **argv)
{
    note("main");
    if (getenv("REQUEST_METHOD") != NULL)
        return respond();
    if (argc > 1 && strcmp(argv[1], "random") == 0)
        return report_random();
    if (argc > 1 && strcmp(argv[1], "chain") == 0) {
        const int call = chain_call_ptr(chained, "chained", 7);
        printf("%d%s ", await_call(call), (char *)get_call_output(call, NULL));
        return 0;
    }
    return report(argc, argv);
}
