// What tools for GNU's libc and BSD's use beside POSIX. Names what is wrong; the result is how much.
// Built with FAASM_CC_THREADS=no, to check what happens when threads cannot be created.
#include <argp.h>
#include <errno.h>
#include <mntent.h>
#include <obstack.h>
#include <quadmath.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/queue.h>
#include <threads.h>

#define obstack_chunk_alloc malloc
#define obstack_chunk_free free

static int wrong;
#define CHECK(what) ((what) ? 0 : (wrong += 1, printf("%s:%d: %s\n", __FILE__, __LINE__, #what)))

struct found {
    int verbose, level, count;
    const char *names[4];
};

static error_t take(int key, char *arg, struct argp_state *state)
{
    struct found *found = state->input;
    switch (key) {
    case 'v':
        found->verbose += 1;
        return 0;
    case 'l':
        found->level = arg != NULL ? atoi(arg) : 1;
        return 0;
    case ARGP_KEY_ARG:
        found->names[state->arg_num] = arg;
        return 0;
    case ARGP_KEY_END:
        found->count = (int)state->arg_num;
        return 0;
    default:
        return ARGP_ERR_UNKNOWN;
    }
}

static void options(void)
{
    static const struct argp_option known[] = {
        {"verbose", 'v', NULL, 0, "Say more", 0},
        {"level", 'l', "N", OPTION_ARG_OPTIONAL, "How much", 0},
        {0},
    };
    static const struct argp argp = {known, take, "FILE...", "A tool.", NULL, NULL, NULL};
    struct found found = {0};
    char *given[] = {"tool", "one", "-vv", "--lev=3", "two", "--", "-v", NULL};
    CHECK(argp_parse(&argp, 7, given, 0, NULL, &found) == 0);
    CHECK(found.verbose == 2 && found.level == 3 && found.count == 3);
    CHECK(strcmp(found.names[0], "one") == 0 && strcmp(found.names[1], "two") == 0);
    CHECK(strcmp(found.names[2], "-v") == 0);
    char *strange[] = {"tool", "-x", NULL};
    CHECK(argp_parse(&argp, 2, strange, ARGP_SILENT, NULL, &found) != 0);
    char help[500] = "";
    FILE *stream = fmemopen(help, sizeof help, "w");
    argp_help(&argp, stream, ARGP_HELP_SHORT_USAGE | ARGP_HELP_LONG, "tool");
    fclose(stream);
    CHECK(strcmp(help, "Usage: tool [OPTION...] FILE...\n\n"
                       "  -l, --level[=N]            How much\n"
                       "  -v, --verbose              Say more\n\n"
                       "Mandatory or optional arguments to long options are also mandatory or optional\n"
                       "for any corresponding short options.\n") == 0);
}

static void objects(void)
{
    struct obstack stack;
    obstack_init(&stack);
    char *first = obstack_copy0(&stack, "first", 5);
    for (int i = 0; i < 9999; i++)
        obstack_1grow(&stack, 'x');
    obstack_1grow(&stack, '\0');
    char *long_one = obstack_finish(&stack);
    CHECK(strlen(long_one) == 9999 && strcmp(first, "first") == 0);
    obstack_free(&stack, long_one);
    obstack_printf(&stack, "%d", 42);
    CHECK(obstack_object_size(&stack) == 2 && obstack_base(&stack) == long_one);
    obstack_free(&stack, NULL);
}

struct item {
    int value;
    TAILQ_ENTRY(item) link;
};
TAILQ_HEAD(items, item);

static void queues(void)
{
    struct items items = TAILQ_HEAD_INITIALIZER(items);
    struct item all[4], *it;
    for (int i = 0; i < 4; i++) {
        all[i].value = i;
        TAILQ_INSERT_TAIL(&items, &all[i], link);
    }
    TAILQ_REMOVE(&items, &all[1], link);
    TAILQ_INSERT_BEFORE(&all[0], &all[1], link);
    int forwards = 0, backwards = 0;
    TAILQ_FOREACH(it, &items, link) forwards = forwards * 10 + it->value;
    TAILQ_FOREACH_REVERSE(it, &items, items, link) backwards = backwards * 10 + it->value;
    CHECK(forwards == 1023 && backwards == 3201);
}

static int runs(void *it) { return *(int *)it; }

// As programs ask it; what is no int must be none, whatever the cast gives.
static int is_int(double it)
{
    return (double)(int)it == it;
}

int main(void)
{
    volatile double past = 3e9, whole = -7, part = 0.5;
    CHECK(!is_int(past) && is_int(whole) && !is_int(part));
    options();
    objects();
    queues();
    FILE *table = setmntent("mounts", "w");
    struct mntent entry = {"/dev/sda1", "/my disk", "ext4", "rw,noatime", 0, 1};
    CHECK(addmntent(table, &entry) == 0 && endmntent(table) == 1);
    table = setmntent("mounts", "r");
    struct mntent *read = getmntent(table);
    CHECK(read != NULL && strcmp(read->mnt_dir, "/my disk") == 0 && hasmntopt(read, "noatime") != NULL);
    CHECK(getmntent(table) == NULL && endmntent(table) == 1);
    struct winsize size;
    CHECK(ioctl(1, TIOCGWINSZ, &size) == -1 && errno == ENOTTY);
    char text[40];
    quadmath_snprintf(text, sizeof text, "%.30Qf", sqrtq(2));
    CHECK(strcmp(text, "1.414213562373095048801688724210") == 0);
    mtx_t mutex;
    thrd_t thread;
    CHECK(mtx_init(&mutex, mtx_plain) == thrd_success && mtx_lock(&mutex) == thrd_success);
    CHECK(mtx_unlock(&mutex) == thrd_success && thrd_equal(thrd_current(), thrd_current()));
    CHECK(thrd_create(&thread, runs, &wrong) == thrd_error);
    return wrong;
}
